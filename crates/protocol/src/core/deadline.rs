//! The earliest of several deadlines.

/// The least of the deadlines that are set.
///
/// The agent asks all of its parts for their deadlines after each input. This loop is quicker than
/// `into_iter().flatten().min()`, which moves the array through each adapter.
#[inline]
pub(super) fn earliest<T: Ord + Copy>(deadlines: &[Option<T>]) -> Option<T> {
    let mut first = None;
    for &deadline in deadlines {
        if deadline.is_some() && (first.is_none() || deadline < first) {
            first = deadline;
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn is_the_minimum_of_those_that_are_set(deadlines in prop::collection::vec(any::<Option<u8>>(), 0..6)) {
            prop_assert_eq!(earliest(&deadlines), deadlines.into_iter().flatten().min());
        }
    }
}
