//! A set of lanes.

/// A set of lanes, stored as a bitmap with one bit for each of the 256 lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LaneSet([u8; 32]);

impl LaneSet {
    pub(crate) fn has(&self, lane: u8) -> bool {
        self.0[usize::from(lane / 8)] & (1 << (lane % 8)) != 0
    }

    pub(crate) fn add(&mut self, lane: u8) {
        self.0[usize::from(lane / 8)] |= 1 << (lane % 8);
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.iter().map(|byte| byte.count_ones() as usize).sum()
    }

    pub(crate) fn lanes(&self) -> impl DoubleEndedIterator<Item = u8> + '_ {
        (0..=u8::MAX).filter(|&lane| self.has(lane))
    }

    /// The bitmap as it is bound to SQL statements: a lane is bit `lane % 8` of byte `lane / 8`.
    #[cfg(feature = "postgres")]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn and(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] & other.0[at]))
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] & !other.0[at]))
    }

    /// Returns the lanes that the session with the number `no` owns. `owners` holds the owner's number for each lane.
    #[cfg(any(feature = "postgres", test))]
    pub(crate) fn owned(owners: &[u8], no: i16) -> Self {
        let lanes = (0..=u8::MAX).zip(owners);
        lanes
            .filter(|&(_, &owner)| i16::from(owner) == no)
            .map(|(lane, _)| lane)
            .collect()
    }

    /// Returns a copy of `owners`, which holds the owner's number for each lane, with this set's lanes marked as free
    /// (0).
    #[cfg(any(feature = "postgres", test))]
    pub(crate) fn freed_in(&self, owners: &[u8]) -> Vec<u8> {
        let lanes = (0..=u8::MAX).zip(owners);
        lanes
            .map(|(lane, &owner)| if self.has(lane) { 0 } else { owner })
            .collect()
    }
}

impl FromIterator<u8> for LaneSet {
    fn from_iter<I: IntoIterator<Item = u8>>(lanes: I) -> Self {
        let mut set = Self::default();
        lanes.into_iter().for_each(|lane| set.add(lane));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_counts_its_lanes() {
        let set: LaneSet = [255, 0, 8, 7].into_iter().collect();
        assert_eq!(set.count(), 4);
        assert_eq!(set.lanes().collect::<Vec<_>>(), [0, 7, 8, 255]);
        let some: LaneSet = [7, 9].into_iter().collect();
        assert_eq!(set.without(some).lanes().collect::<Vec<_>>(), [0, 8, 255]);
        assert_eq!(set.and(some).lanes().collect::<Vec<_>>(), [7]);
        assert!(LaneSet::default().is_empty() && !set.is_empty());
    }

    #[test]
    fn owned_and_freed_lanes_follow_the_owner_table() {
        let mut owners = vec![0; 256];
        (owners[3], owners[4], owners[5]) = (200, 7, 200);
        let mine = LaneSet::owned(&owners, 200);
        assert_eq!(mine.lanes().collect::<Vec<_>>(), [3, 5]);
        let left = mine.freed_in(&owners);
        assert_eq!((left[3], left[4], left[5]), (0, 7, 0));
    }
}
