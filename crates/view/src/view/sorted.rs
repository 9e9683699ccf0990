//! A persistent sorted set whose elements contain their own keys.
//!
//! The set is a B-tree. Copies share all unchanged nodes, like the maps of `imbl`. Two differences save
//! memory, which matters for a million instances that are each in two sets. First, nodes are exactly as long
//! as their content, so leaves have no unused slots. Second, inner nodes store no keys. Such keys would be
//! copies of whole elements, and would keep replaced elements alive. Instead a search compares the key with
//! the first element below each child.
//!
//! All leaves have the same depth. A removal merges a node that is less than a quarter full with a neighbour,
//! if both fit into one node. So the depth is logarithmic in the largest size that the set has had.

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// Defines the order of elements.
pub trait Order<T> {
    /// The sort key.
    type Key<'k>: Copy
    where
        T: 'k;

    /// The key of an element.
    fn key(element: &T) -> Self::Key<'_>;

    /// Compares an element with a key, which may have a shorter lifetime.
    fn compare(element: &T, key: Self::Key<'_>) -> Ordering;
}

/// Maximum number of elements or children of a node. Changing an element copies about one node per level.
const NODE_MAX: usize = 24;
/// A node with fewer is merged with a neighbour, if possible.
const NODE_MIN: usize = 6;

#[derive(Clone)]
enum SortedTree<T> {
    Leaf(Arc<[T]>),
    Branch(Arc<[Self]>),
}

/// A sorted set. Clones are cheap, because they share all nodes.
pub struct Sorted<T, O> {
    root: SortedTree<T>,
    len: usize,
    order: PhantomData<O>,
}

impl<T, O> Clone for Sorted<T, O> {
    fn clone(&self) -> Self {
        let root = match &self.root {
            SortedTree::Leaf(elements) => SortedTree::Leaf(Arc::clone(elements)),
            SortedTree::Branch(children) => SortedTree::Branch(Arc::clone(children)),
        };
        Self { root, len: self.len, order: PhantomData }
    }
}

impl<T: Clone, O: Order<T>> Default for Sorted<T, O> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Clone, O: Order<T>> Sorted<T, O> {
    pub(super) fn new() -> Self {
        Self { root: SortedTree::Leaf(Arc::from([])), len: 0, order: PhantomData }
    }

    /// Finds an element by its key.
    pub fn get(&self, key: O::Key<'_>) -> Option<&T> {
        let mut tree = &self.root;
        loop {
            match tree {
                SortedTree::Leaf(elements) => {
                    return find::<T, O>(elements, key).ok().map(|at| &elements[at]);
                }
                SortedTree::Branch(children) => tree = &children[child_of::<T, O>(children, key)],
            }
        }
    }

    /// All elements in order.
    pub fn values(&self) -> Values<'_, T> {
        let mut values = Values { branches: Vec::new(), leaf: [].iter() };
        values.descend(&self.root);
        values
    }

    /// The elements from `key` on, in order. The key itself need not exist.
    pub(crate) fn values_from(&self, key: O::Key<'_>) -> Values<'_, T> {
        let mut branches = Vec::new();
        let mut tree = &self.root;
        loop {
            match tree {
                SortedTree::Leaf(elements) => {
                    let start = elements.partition_point(|element| O::compare(element, key).is_lt());
                    return Values { branches, leaf: elements[start..].iter() };
                }
                SortedTree::Branch(children) => {
                    let at = child_of::<T, O>(children, key);
                    branches.push(children[at + 1..].iter());
                    tree = &children[at];
                }
            }
        }
    }

    /// The elements in order, in runs. A run keeps its address in all copies of the set in which it has not changed.
    pub(super) fn leaves(&self) -> Vec<&Arc<[T]>> {
        let (mut leaves, mut rest) = (Vec::new(), vec![&self.root]);
        while let Some(tree) = rest.pop() {
            match tree {
                SortedTree::Leaf(elements) => leaves.push(elements),
                SortedTree::Branch(children) => rest.extend(children.iter().rev()),
            }
        }
        leaves
    }

    /// Makes the [leaves](Self::leaves) of a range count as changed. `place` compares an element with that range.
    pub(super) fn renew(&mut self, place: impl Fn(&T) -> Ordering) {
        let mut rest = vec![&mut self.root];
        while let Some(tree) = rest.pop() {
            match tree {
                SortedTree::Leaf(elements) => _ = Arc::make_mut(elements),
                SortedTree::Branch(children) => {
                    let start =
                        children.partition_point(|child| place(child.first()).is_lt()).saturating_sub(1);
                    let end = children.partition_point(|child| place(child.first()).is_le());
                    rest.extend(&mut Arc::make_mut(children)[start..end]);
                }
            }
        }
    }

    /// Number of elements.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds an element, or replaces the one with the same key.
    pub(super) fn insert(&mut self, element: T) {
        let (right, new) = insert::<T, O>(&mut self.root, element, true);
        self.len += usize::from(new);
        if let Some(right) = right {
            let left = self.root.clone();
            self.root = SortedTree::Branch(Arc::from([left, right]));
        }
    }

    pub(super) fn remove(&mut self, key: O::Key<'_>) {
        self.len -= usize::from(remove::<T, O>(&mut self.root, key));
        while let SortedTree::Branch(children) = &self.root
            && children.len() == 1
        {
            let only = children[0].clone();
            self.root = only;
        }
    }
}

fn find<T, O: Order<T>>(elements: &[T], key: O::Key<'_>) -> Result<usize, usize> {
    elements.binary_search_by(|element| O::compare(element, key))
}

/// The position of the only child that can contain the key.
fn child_of<T, O: Order<T>>(children: &[SortedTree<T>], key: O::Key<'_>) -> usize {
    children.partition_point(|child| O::compare(child.first(), key).is_le()).saturating_sub(1)
}

impl<T> SortedTree<T> {
    fn first(&self) -> &T {
        let mut tree = self;
        loop {
            match tree {
                Self::Leaf(elements) => return &elements[0],
                Self::Branch(children) => tree = &children[0],
            }
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Leaf(elements) => elements.len(),
            Self::Branch(children) => children.len(),
        }
    }
}

/// Adds an element to `tree`, or replaces the one with the same key. If the node is full, it is divided, and
/// its right part is returned. `last` means that there is nothing to the right of `tree`. Also returns
/// whether the element is new.
fn insert<T: Clone, O: Order<T>>(
    tree: &mut SortedTree<T>,
    element: T,
    last: bool,
) -> (Option<SortedTree<T>>, bool) {
    match tree {
        SortedTree::Leaf(elements) => {
            let found = find::<T, O>(elements, O::key(&element));
            match found {
                Ok(at) => {
                    Arc::make_mut(elements)[at] = element;
                    (None, false)
                }
                Err(at) => (put(elements, at, element, last).map(SortedTree::Leaf), true),
            }
        }
        SortedTree::Branch(children) => {
            let at = child_of::<T, O>(children, O::key(&element));
            let last_child = last && at + 1 == children.len();
            let (right, new) = insert::<T, O>(&mut Arc::make_mut(children)[at], element, last_child);
            let right = right.and_then(|right| put(children, at + 1, right, last));
            (right.map(SortedTree::Branch), new)
        }
    }
}

/// Inserts `item` into a node. A full node is divided, and its right part is returned. For an insertion at
/// the very end the left part stays full, so that ascending insertions leave no half-empty nodes.
fn put<X: Clone>(node: &mut Arc<[X]>, at: usize, item: X, last: bool) -> Option<Arc<[X]>> {
    let old = Arc::clone(node);
    if old.len() < NODE_MAX {
        *node = with(&old, at, item);
        return None;
    }
    let middle = if last && at == old.len() { at } else { old.len() / 2 };
    let (left, right) = old.split_at(middle);
    if at < middle {
        *node = with(left, at, item);
        Some(Arc::from(right))
    } else {
        *node = Arc::from(left);
        Some(with(right, at - middle, item))
    }
}

fn with<X: Clone>(items: &[X], at: usize, item: X) -> Arc<[X]> {
    let (before, after) = items.split_at(at);
    before.iter().cloned().chain(std::iter::once(item)).chain(after.iter().cloned()).collect()
}

fn without<X: Clone>(items: &[X], at: usize) -> Arc<[X]> {
    items[..at].iter().chain(&items[at + 1..]).cloned().collect()
}

fn remove<T: Clone, O: Order<T>>(tree: &mut SortedTree<T>, key: O::Key<'_>) -> bool {
    match tree {
        SortedTree::Leaf(elements) => match find::<T, O>(elements, key) {
            Ok(at) => {
                *elements = without(elements, at);
                true
            }
            Err(_) => false,
        },
        SortedTree::Branch(children) => {
            let at = child_of::<T, O>(children, key);
            if !remove::<T, O>(&mut Arc::make_mut(children)[at], key) {
                return false;
            }
            match children[at].len() {
                0 => *children = without(children, at),
                1..NODE_MIN => merge(children, at),
                _ => {}
            }
            true
        }
    }
}

/// Merges a small child with a neighbour, if both fit into one node.
fn merge<T: Clone>(children: &mut Arc<[SortedTree<T>]>, at: usize) {
    let neighbour = |left: usize| left + 1 < children.len() && fits(&children[left], &children[left + 1]);
    let Some(left) = [at.checked_sub(1), Some(at)].into_iter().flatten().find(|left| neighbour(*left)) else {
        return;
    };
    let merged = match (&children[left], &children[left + 1]) {
        (SortedTree::Leaf(a), SortedTree::Leaf(b)) => {
            SortedTree::Leaf(a.iter().chain(b.iter()).cloned().collect())
        }
        (SortedTree::Branch(a), SortedTree::Branch(b)) => {
            SortedTree::Branch(a.iter().chain(b.iter()).cloned().collect())
        }
        _ => return,
    };
    *children = without(children, left + 1);
    Arc::make_mut(children)[left] = merged;
}

fn fits<T>(a: &SortedTree<T>, b: &SortedTree<T>) -> bool {
    a.len() + b.len() <= NODE_MAX
}

/// The iterator of [`Sorted::values`].
pub struct Values<'a, T> {
    branches: Vec<std::slice::Iter<'a, SortedTree<T>>>,
    leaf: std::slice::Iter<'a, T>,
}

impl<'a, T> Values<'a, T> {
    fn descend(&mut self, mut tree: &'a SortedTree<T>) {
        loop {
            match tree {
                SortedTree::Leaf(elements) => {
                    self.leaf = elements.iter();
                    return;
                }
                SortedTree::Branch(children) => {
                    let mut children = children.iter();
                    let Some(first) = children.next() else { return };
                    self.branches.push(children);
                    tree = first;
                }
            }
        }
    }
}

impl<'a, T> Iterator for Values<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        loop {
            if let Some(element) = self.leaf.next() {
                return Some(element);
            }
            match self.branches.last_mut()?.next() {
                Some(tree) => self.descend(tree),
                None => drop(self.branches.pop()),
            }
        }
    }
}

impl<T: Clone + PartialEq, O: Order<T>> PartialEq for Sorted<T, O> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.values().eq(other.values())
    }
}

impl<T: Clone + Eq, O: Order<T>> Eq for Sorted<T, O> {}

impl<T: Clone + fmt::Debug, O: Order<T>> fmt::Debug for Sorted<T, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.values()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    struct Number;

    impl Order<(u32, u32)> for Number {
        type Key<'k> = u32;
        fn key(element: &(u32, u32)) -> u32 {
            element.0
        }
        fn compare(element: &(u32, u32), key: u32) -> Ordering {
            element.0.cmp(&key)
        }
    }

    type Set = Sorted<(u32, u32), Number>;

    fn nodes(tree: &SortedTree<(u32, u32)>) -> (usize, usize) {
        match tree {
            SortedTree::Leaf(_) => (1, 1),
            SortedTree::Branch(children) => {
                let parts: Vec<_> = children.iter().map(nodes).collect();
                assert!(parts.iter().all(|p| p.0 == parts[0].0), "all leaves are equally deep");
                assert!(children.len() <= NODE_MAX);
                (parts[0].0 + 1, parts.iter().map(|p| p.1).sum())
            }
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn set_matches_a_btreemap_and_its_copies_never_change(
            ops in prop::collection::vec((0..400u32, any::<u32>(), 0..3u8), 0..1_500),
            copied_at in 0..1_500usize,
            from in 0..400u32,
        ) {
            let (mut set, mut plain) = (Set::new(), BTreeMap::new());
            let mut copy = None;
            for (n, (key, value, what)) in ops.into_iter().enumerate() {
                if n == copied_at {
                    copy = Some((set.clone(), plain.clone()));
                }
                // The first steps only insert, so that the set grows deep. Later steps remove more and more.
                if what == 0 && n > 500 || what == 1 && n > 1_000 {
                    set.remove(key);
                    plain.remove(&key);
                } else {
                    set.insert((key, value));
                    plain.insert(key, value);
                }
                prop_assert_eq!(set.get(key).map(|e| e.1), plain.get(&key).copied());
                prop_assert_eq!(set.len(), plain.len());
                let next = set.values_from(key).next().map(|e| e.0);
                prop_assert_eq!(next, plain.range(key..).next().map(|(key, _)| *key));
            }
            let all = |set: &Set| set.values().copied().collect::<Vec<_>>();
            let later: Vec<_> = set.values_from(from).copied().collect();
            prop_assert_eq!(later, plain.range(from..).map(|(k, v)| (*k, *v)).collect::<Vec<_>>());
            prop_assert_eq!(all(&set), plain.into_iter().collect::<Vec<_>>());
            nodes(&set.root);
            if let Some((set, plain)) = copy {
                prop_assert_eq!(all(&set), plain.into_iter().collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn ascending_inserts_fill_nodes_and_removals_free_them() {
        let mut set = Set::new();
        (0..10_000).for_each(|n| set.insert((n, n)));
        let (depth, leaves) = nodes(&set.root);
        assert_eq!((depth, leaves), (3, 10_000_usize.div_ceil(NODE_MAX)));
        (0..10_000).filter(|n| n % 10 > 0).for_each(|n| set.remove(n));
        assert_eq!(set.len(), 1_000);
        assert!(nodes(&set.root).1 < 250, "{:?}", nodes(&set.root));
        (0..10_000).for_each(|n| set.remove(n));
        assert!(set.is_empty() && set.values().next().is_none());
        assert_eq!(nodes(&set.root), (1, 1));
    }
}
