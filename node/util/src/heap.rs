//! Estimates of what collections allocate, in bytes, for structures that count their own memory.

/// What the allocator takes for `size` bytes: mimalloc has four size classes per power of two. Of a large block, only
/// the pages in use are resident.
pub const fn block(size: usize) -> usize {
    match size {
        0..=8 => size.next_multiple_of(8),
        9..=128 => size.next_multiple_of(16),
        129..=65_536 => size.next_multiple_of(size.next_power_of_two() / 8),
        _ => size.next_multiple_of(4096),
    }
}

/// Makes room for `more` items, and for no more than fit into the same size class.
pub fn reserve<T>(items: &mut Vec<T>, more: usize) {
    let len = items.len() + more;
    if len > items.capacity() {
        items.reserve_exact(block(len * size_of::<T>()) / size_of::<T>() - items.len());
    }
}

/// An `Arc` of `size` bytes.
pub const fn arc(size: usize) -> usize {
    block(size + 2 * size_of::<usize>())
}

/// A [linear hash table](crate::linear) of `len` entries of type `E`: each with its hash, rounded up to a size class, and
/// its part of a bucket.
pub const fn table<E>(len: usize) -> usize {
    len * ((size_of::<E>() + 4) * 9 / 8 + 3)
}

/// A B-tree of `len` entries of type `E`. A node has room for eleven, and holds about seven once it has been split.
pub const fn btree<E>(len: usize) -> usize {
    let nodes = match len {
        0 => 0,
        1..=11 => 1,
        _ => len / 7 + 2,
    };
    nodes * block(16 + 11 * size_of::<E>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_rounded_up_to_their_size_class() {
        let sizes = [0, 1, 9, 48, 100, 129, 256, 257, 1_100, 33_000, 66_000];
        assert_eq!(sizes.map(block), [0, 8, 16, 48, 112, 160, 256, 320, 1_280, 40_960, 69_632]);
    }
}
