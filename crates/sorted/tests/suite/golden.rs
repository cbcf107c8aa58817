//! The bytes of format 1. The first build with sorted files has written them, from the changes here.

use std::path::Path;

use sorted::Stack;
use storage::sim::Disk;

use crate::support::*;

pub(crate) const FORMAT_1: &[u8] = include_bytes!("../golden/format-1.sorted");
const PATH: &str = "/0000000000000001.sorted";

fn below() -> Stack {
    write(&Stack::default(), &root(), 2, &set(rows(10..16))).unwrap()
}

#[test]
fn a_file_has_the_bytes_of_format_1() {
    let _process = Disk::new(0).mount().enter();
    let mut changes = set(rows(0..10));
    changes.extend(delete(12..15).into_iter().chain([(Default::default(), Some(Default::default()))]));
    write(&below(), &root(), 1, &changes).unwrap();
    assert!(storage::read(Path::new(PATH)).unwrap() == FORMAT_1);
}

#[test]
fn a_file_of_format_1_is_read() {
    let _process = Disk::new(0).mount().enter();
    storage::write_new(Path::new(PATH), FORMAT_1).unwrap();
    let stack = Stack::new([&[root().open(1).unwrap()], below().files()].concat());
    let mut expected = rows((0..12).chain([15]));
    expected.insert(Default::default(), Default::default());
    assert_eq!(all(&stack).unwrap(), expected);
    for number in 0..20 {
        assert_eq!(stack.get(&key(number)).unwrap().as_ref(), expected.get(&key(number)));
    }
}
