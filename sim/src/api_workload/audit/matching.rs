//! Pairs requests with audit records.
//!
//! A record does not name its call, and calls with equal requests overlap, so this takes a bipartite
//! matching (Kuhn). If one matching covers the required calls and another covers the records, then
//! a single one covers both (Mendelsohn and Dulmage).

/// `candidates` lists for each item the partners that fit it, all below `partners`. Returns the first
/// item that cannot get a partner of its own.
pub(super) fn unmatched(candidates: &[Vec<usize>], partners: usize) -> Option<usize> {
    let mut owners = vec![None; partners];
    (0..candidates.len()).find(|item| !assign(*item, candidates, &mut owners, &mut Vec::new()))
}

fn assign(
    item: usize,
    candidates: &[Vec<usize>],
    owners: &mut [Option<usize>],
    visited: &mut Vec<usize>,
) -> bool {
    let free = candidates[item].iter().find(|partner| owners[**partner].is_none());
    let found = free.or_else(|| {
        candidates[item].iter().find(|partner| {
            let is_new = !visited.contains(partner);
            visited.extend(is_new.then_some(**partner));
            is_new && owners[**partner].is_some_and(|it| assign(it, candidates, owners, visited))
        })
    });
    found.map(|partner| owners[*partner] = Some(item)).is_some()
}

#[cfg(test)]
mod tests {
    use super::unmatched;

    #[test]
    fn an_item_gives_way_to_one_without_a_choice() {
        assert_eq!(unmatched(&[vec![0, 1], vec![1, 2], vec![0]], 3), None);
        assert_eq!(unmatched(&[vec![0, 1], vec![0], vec![1]], 3), Some(2));
    }
}
