//! A refused restore suggests another restore point. Restoring that point must give every change that the
//! backup holds up to that point.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::api::Api;
use crate::cluster::{Cluster, wait_for};
use crate::insight::said;
use crate::snapshots::{quorractl, read};

#[test]
fn the_offered_point_has_the_changes_after_the_last_v3_write() {
    let mut cluster = Cluster::new("restore-advice", 1).with(&["--bcrypt-cost=4"]);
    let (backup, endpoints) = (cluster.path().join("backup"), cluster.endpoints());
    let (source, member) = (backup.display().to_string(), &mut cluster.members[0]);
    member.start_with(&[format!("--backup-to={source}"), "--backup-log-every=100ms".into()]);
    member.wait_until_healthy();
    let run = |line: &str| said(&endpoints, line, 0);
    let await_upload = || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_millis();
        wait_for("the upload", || {
            let status = read(&member.client, "quorra/backup", &json!({}));
            status["complete_until"].as_u64().filter(|until| u128::from(*until) > now)
        });
        let list = quorractl(&["backup", "list", &source, "-w", "json"]).expect("it exists");
        serde_json::from_str::<Value>(&list).expect("JSON")["series"][0].take()
    };
    await_upload();
    run("put k/1 value");
    Api::V2.put(member, "k/1", "value").expect("it serves");
    run("lease grant 600");
    run("user add early:secret");
    let early = await_upload()["ranges"][0]["last_index"].as_u64();
    run("user add late:secret");
    let series = await_upload();
    member.kill();

    let data_dir = format!("--data-dir={}", member.data_dir.display());
    let mut follow_advice = |refused: &[&str]| {
        fs::remove_dir_all(&member.data_dir).expect("it is there");
        let restore =
            |point: &[&str]| quorractl(&[&["restore", &source, &data_dir], point].concat());
        let refusal = restore(refused).expect_err("the backup does not have that point");
        let words = refusal.split_whitespace().skip_while(|word| *word != "--at-point");
        let advice = Vec::from_iter(words.take(2));
        assert!(restore(&advice).expect(&refusal).contains(advice[1]));
        member.start();
        member.wait_until_healthy();
        let keys = [Api::V3, Api::V2]
            .map(|api| api.local_pairs(member, "k/").map_or(0, |pairs| pairs.len()));
        let found = (keys, run("lease list").contains("found 1 lease"), run("user list"));
        member.kill();
        found
    };
    let everything = ([1, 1], true, "early\nlate\n".to_owned());
    assert_eq!(follow_advice(&["--at-time=2200-01-01T00:00:00Z"]), everything);
    assert_eq!(follow_advice(&["--at-revision=99"]), everything);
    assert_eq!(follow_advice(&["--at-time=2020-01-01T00:00:00Z"]), ([0, 0], false, String::new()));
    for piece in series["pieces"].as_array().expect("a list") {
        if piece["index"].as_u64() > early {
            fs::write(backup.join(piece["name"].as_str().expect("a name")), "damaged")
                .expect("a file");
        }
    }
    assert_eq!(follow_advice(&[]), ([1, 1], true, "early\n".to_owned()));
}
