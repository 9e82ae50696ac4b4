//! An interval tree of the watched key ranges (Cormen et al., "Interval trees").
//!
//! It is an AVL tree ordered by range start, in which each node stores the farthest end in its subtree. A
//! search for the ranges that contain a key can thus skip the others. It also skips the ranges that are
//! already *struck*, which means marked as changed.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::cmp::Ordering;

use bytes::Bytes;

use super::Watcher;

/// The exclusive end of a range. `None` is unbounded.
pub(super) type End = Option<Bytes>;

/// # Invariants
/// - See [`Node::check`].
#[derive(Debug, Default)]
pub(super) struct Ranges {
    root: Tree,
}

type Tree = Option<Box<Node>>;

#[derive(Debug)]
struct Node {
    start: Bytes,
    end: End,
    /// Never empty.
    watchers: BTreeSet<Watcher>,
    is_struck: bool,
    height: u8,
    /// The farthest end in this node and below, of ranges that are not struck.
    farthest: Option<End>,
    left: Tree,
    right: Tree,
}

impl Ranges {
    pub(super) fn insert(&mut self, start: Bytes, end: End, watcher: Watcher) {
        self.root = Some(insert(self.root.take(), start, end, watcher));
    }

    /// Removes a watcher. Returns whether the range still has others.
    pub(super) fn remove(&mut self, start: &[u8], end: Option<&Bytes>, watcher: Watcher) -> bool {
        let mut is_watched = false;
        self.root = remove(self.root.take(), (start, end), watcher, &mut is_watched);
        is_watched
    }

    /// Marks the ranges that contain the key as struck, and calls `tell` for each that was not struck before.
    pub(super) fn strike(&mut self, key: &[u8], tell: &mut impl FnMut(&Bytes, &End)) {
        strike(&mut self.root, key, tell);
    }

    /// Sets whether a range is struck, and calls `tell` for each of its watchers.
    pub(super) fn mark(
        &mut self,
        start: &[u8],
        end: Option<&Bytes>,
        is_struck: bool,
        tell: &mut impl FnMut(Watcher),
    ) {
        mark(&mut self.root, (start, end), is_struck, tell);
    }

    /// Panics if an invariant is broken. Returns the number of watchers.
    pub(super) fn check(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.check())
    }

    /// Panics if the marks in the tree disagree with `is_struck`.
    pub(super) fn check_struck(&self, is_struck: &impl Fn(&Bytes, &End) -> bool) {
        check_struck(&self.root, is_struck);
    }
}

/// Returns whether any range was newly struck.
fn strike(tree: &mut Tree, key: &[u8], tell: &mut impl FnMut(&Bytes, &End)) -> bool {
    let Some(node) = tree else { return false };
    if !node.farthest.as_ref().is_some_and(|end| ends_behind(end, key)) {
        return false;
    }
    let mut has_struck = strike(&mut node.left, key, tell);
    if &node.start[..] <= key {
        if !node.is_struck && ends_behind(&node.end, key) {
            node.is_struck = true;
            has_struck = true;
            tell(&node.start, &node.end);
        }
        has_struck |= strike(&mut node.right, key, tell);
    }
    if has_struck {
        node.update();
    }
    has_struck
}

fn mark(
    tree: &mut Tree,
    (start, end): (&[u8], Option<&Bytes>),
    is_struck: bool,
    tell: &mut impl FnMut(Watcher),
) {
    let Some(node) = tree else { return };
    match node.compare(start, end) {
        Ordering::Less => mark(&mut node.left, (start, end), is_struck, tell),
        Ordering::Greater => mark(&mut node.right, (start, end), is_struck, tell),
        Ordering::Equal => {
            node.is_struck = is_struck;
            node.watchers.iter().copied().for_each(tell);
        }
    }
    node.update();
}

fn check_struck(tree: &Tree, is_struck: &impl Fn(&Bytes, &End) -> bool) {
    let Some(node) = tree else { return };
    assert!(node.is_struck == is_struck(&node.start, &node.end), "a range knows that it is struck");
    check_struck(&node.left, is_struck);
    check_struck(&node.right, is_struck);
}

fn ends_behind(end: &End, key: &[u8]) -> bool {
    end.as_ref().is_none_or(|end| key < &end[..])
}

fn compare_ends(a: Option<&Bytes>, b: Option<&Bytes>) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) => a.cmp(b),
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Greater,
        (Some(_), None) => Ordering::Less,
    }
}

fn insert(tree: Tree, start: Bytes, end: End, watcher: Watcher) -> Box<Node> {
    let Some(mut node) = tree else { return Box::new(Node::new(start, end, watcher)) };
    match node.compare(&start, end.as_ref()) {
        Ordering::Less => node.left = Some(insert(node.left.take(), start, end, watcher)),
        Ordering::Greater => node.right = Some(insert(node.right.take(), start, end, watcher)),
        Ordering::Equal => {
            node.watchers.insert(watcher);
            return node;
        }
    }
    node.balanced()
}

fn remove(
    tree: Tree,
    range: (&[u8], Option<&Bytes>),
    watcher: Watcher,
    is_watched: &mut bool,
) -> Tree {
    let mut node = tree?;
    match node.compare(range.0, range.1) {
        Ordering::Less => node.left = remove(node.left.take(), range, watcher, is_watched),
        Ordering::Greater => node.right = remove(node.right.take(), range, watcher, is_watched),
        Ordering::Equal => {
            node.watchers.remove(&watcher);
            *is_watched = !node.watchers.is_empty();
            if *is_watched {
                return Some(node);
            }
            let (left, right) = (node.left.take(), node.right.take());
            let Some(right) = right else { return left };
            let (rest, mut first) = take_first(right);
            (first.left, first.right) = (left, rest);
            return Some(first.balanced());
        }
    }
    Some(node.balanced())
}

/// Removes the first node of a tree. Returns the remaining tree and that node.
fn take_first(mut node: Box<Node>) -> (Tree, Box<Node>) {
    let Some(left) = node.left.take() else { return (node.right.take(), node) };
    let (rest, first) = take_first(left);
    node.left = rest;
    (Some(node.balanced()), first)
}

fn height(tree: &Tree) -> u8 {
    tree.as_ref().map_or(0, |node| node.height)
}

impl Node {
    fn new(start: Bytes, end: End, watcher: Watcher) -> Self {
        let (watchers, farthest) = (BTreeSet::from([watcher]), Some(end.clone()));
        let (is_struck, left, right) = (false, None, None);
        Self { start, end, watchers, is_struck, height: 1, farthest, left, right }
    }

    /// Orders a range relative to this node's range.
    fn compare(&self, start: &[u8], end: Option<&Bytes>) -> Ordering {
        start.cmp(&self.start[..]).then_with(|| compare_ends(end, self.end.as_ref()))
    }

    /// Recomputes `height` and `farthest` after a change in the subtree.
    fn update(&mut self) {
        self.height = 1 + height(&self.left).max(height(&self.right));
        self.farthest = self.farthest().cloned();
    }

    /// Computes the value of the field `farthest` from this node and its children.
    fn farthest(&self) -> Option<&End> {
        let children = [&self.left, &self.right].into_iter().flatten();
        let below = children.filter_map(|child| child.farthest.as_ref());
        let own = (!self.is_struck).then_some(&self.end);
        below.chain(own).max_by(|a, b| compare_ends(a.as_ref(), b.as_ref()))
    }

    /// Rebalances the subtree after one node was added or removed.
    fn balanced(mut self: Box<Self>) -> Box<Self> {
        let (left, right) = (height(&self.left), height(&self.right));
        if left > right + 1 {
            let child = self.left.take().expect("the higher side is there");
            let leans_in = height(&child.right) > height(&child.left);
            self.left = Some(if leans_in { child.lift_right() } else { child });
            return self.lift_left();
        }
        if right > left + 1 {
            let child = self.right.take().expect("the higher side is there");
            let leans_in = height(&child.left) > height(&child.right);
            self.right = Some(if leans_in { child.lift_left() } else { child });
            return self.lift_right();
        }
        self.update();
        self
    }

    /// The left child takes this node's place.
    fn lift_left(mut self: Box<Self>) -> Box<Self> {
        let mut child = self.left.take().expect("it is lifted because it is high");
        self.left = child.right.take();
        self.update();
        child.right = Some(self);
        child.update();
        child
    }

    /// The right child takes this node's place.
    fn lift_right(mut self: Box<Self>) -> Box<Self> {
        let mut child = self.right.take().expect("it is lifted because it is high");
        self.right = child.left.take();
        self.update();
        child.left = Some(self);
        child.update();
        child
    }

    fn check(&self) -> usize {
        let (left, right) = (height(&self.left), height(&self.right));
        assert!(left.abs_diff(right) <= 1, "a tree is balanced");
        assert!(self.height == 1 + left.max(right), "a node knows its height");
        assert!(!self.watchers.is_empty(), "a range is kept for its watchers");
        let mut watchers = self.watchers.len();
        for (child, order) in [(&self.left, Ordering::Less), (&self.right, Ordering::Greater)] {
            let Some(child) = child else { continue };
            assert!(self.compare(&child.start, child.end.as_ref()) == order, "ranges are sorted");
            watchers += child.check();
        }
        assert!(self.farthest.as_ref() == self.farthest(), "a node knows the farthest end");
        watchers
    }
}
