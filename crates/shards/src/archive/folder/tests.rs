//! Folders that are large, full or shared.

use super::{lacks_inodes, page};

#[test]
fn the_pages_of_a_folder_have_each_file_once_and_in_order() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["d", "a", "f", "c", "e", "b"] {
        std::fs::write(folder.path().join(name), "").unwrap();
    }
    for (after, files, has_more) in
        [("", "abc", true), ("aa", "bcd", true), ("c", "def", false), ("f", "", false)]
    {
        let page = page(folder.path(), after, 3).unwrap();
        assert_eq!((page.files.concat().as_str(), page.has_more), (files, has_more));
    }
}

#[test]
fn uploads_leave_inodes_to_merges_and_merges_to_the_store() {
    let lacks = |available| [false, true].map(|is_merge| lacks_inodes(available, 1_000_000, is_merge));
    assert_eq!([20_000, 19_999, 2_000].map(lacks), [[false, false], [true, false], [true, true]]);
    assert!(!lacks_inodes(0, 0, false) && !lacks_inodes(500, 1_000, false));
}

#[cfg(unix)]
#[tokio::test]
async fn objects_are_shared_only_as_the_operator_has_shared_the_folder() {
    use std::os::unix::fs::PermissionsExt;

    // The mode of the volume, the archive's path in it, an object's mode, and the least mode of its folder.
    for (volume_mode, path, object_mode, folder_mode) in [
        (0o700, "", 0o600, 0o700),
        (0o755, "", 0o600, 0o700),
        (0o750, "", 0o640, 0o750),
        (0o775, "", 0o640, 0o770),
        (0o770, "new/shop", 0o640, 0o770),
        (0o777, "shop", 0o644, 0o777),
        (0o1777, "shop", 0o600, 0o700),
    ] {
        let volume = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&volume, PermissionsExt::from_mode(volume_mode)).unwrap();
        let top = volume.path().join(path);
        let archive = crate::Archive::folder(&top);
        for name in ["store-1-0000000000000001-1-1", "group/object"] {
            archive.put(name, "rows".into()).await.unwrap();
        }
        let mode = |name| std::fs::metadata(top.join(name)).unwrap().permissions().mode() & 0o777;
        // Below a sticky folder, the umask decides about the group.
        let checked = if volume_mode == 0o1777 { 0o707 } else { 0o777 };
        assert_eq!(mode("group/object") & checked, object_mode, "{volume_mode:o}");
        assert_eq!(mode("group") & folder_mode, folder_mode, "{volume_mode:o}");
        archive.delete_all(&["group/missing".to_owned(), "group/object".to_owned()]).await.unwrap();
        assert_eq!(archive.get("group/object").await.unwrap(), None);
    }
}
