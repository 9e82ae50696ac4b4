//! Startup after a crash between writing a checkpoint and deleting the WAL segments that it covers.

use quorra_core::disk::File;

use super::*;

const ONE: MemberId = MemberId(1);

fn segments(cluster: &Cluster) -> Vec<File> {
    cluster.nodes[&ONE].files.keys().copied().filter(|it| matches!(it, File::Segment(_))).collect()
}

/// Inverts a byte. A second call restores it.
fn flip(cluster: &mut Cluster, file: File, offset: usize) {
    let node = cluster.nodes.get_mut(&ONE).expect("it is a member");
    node.files.get_mut(&file).expect("it exists")[offset] ^= 0xff;
}

#[test]
fn only_segments_that_the_checkpoint_covers_are_removed_unread() {
    let mut cluster = Cluster::started(1);
    cluster.is_checked = false;
    let mut all_segments = std::collections::BTreeMap::new();
    for n in 0..130 {
        if n == 100 {
            // Restart with a huge checkpoint threshold, so that no checkpoint covers the last segments.
            cluster.kill(ONE);
            cluster.checkpoint_log_bytes = 1 << 30;
            cluster.start(ONE);
        }
        put_revision(&cluster.call(ONE, put(&format!("k{n}"), &[7; 10_000])));
        let files = &cluster.nodes[&ONE].files;
        all_segments.extend(segments(&cluster).into_iter().map(|it| (it, files[&it].clone())));
    }
    cluster.kill(ONE);
    let kept = segments(&cluster);
    assert!(kept[0] > File::Segment(2), "{kept:?}");
    cluster.nodes.get_mut(&ONE).expect("it is a member").files.extend(all_segments);

    for (file, offset) in [(File::Segment(1), 20), (kept[kept.len() - 3], 5_000)] {
        flip(&mut cluster, file, offset);
        assert!(cluster.try_start(ONE).is_err(), "{file} is damaged at {offset}");
        flip(&mut cluster, file, offset);
    }
    flip(&mut cluster, File::Segment(1), 5_000);
    cluster.start(ONE);
    for key in ["k0", "k129"] {
        assert_eq!(value_of(&cluster.call(ONE, range(key, false))), Some(vec![7; 10_000]));
    }
    cluster.wait(|it| segments(it)[0] >= kept[0]);
}
