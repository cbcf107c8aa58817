//! Copies the files of a simulated node to a golden folder, and back.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;
use std::{env, fs};

use clusterluck::durable::{self, MemoryObjects, Settings, Store};
use clusterluck::sim::{self, Simulation, World};
use tempfile::TempDir;

/// Relative paths and contents.
pub(super) type Files = Vec<(String, Vec<u8>)>;

pub(super) fn golden(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(release)
}

/// The folder for the files of today's build.
pub(super) fn new_folder(temporary: &TempDir) -> PathBuf {
    env::var_os("GOLDEN_FOLDER").map_or(temporary.path().to_owned(), PathBuf::from)
}

/// Runs a simulation, and saves the files that it returns.
pub(super) fn write<F: Future<Output = sim::Result<Files>> + 'static>(
    folder: &Path,
    writer: impl Fn(World) -> F + Send + Sync + 'static,
) {
    let written = Arc::new(OnceLock::new());
    let slot = Arc::clone(&written);
    let simulation = Simulation::new(move |world| {
        let slot = Arc::clone(&slot);
        let writing = writer(world);
        async move {
            let files = writing.await?;
            slot.get_or_init(|| files);
            Ok(())
        }
    });
    simulation.self_check(0).run(0..1);
    for (name, bytes) in written.get().unwrap() {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::File::create_new(path).expect("golden files are never replaced").write_all(bytes).unwrap();
    }
}

pub(super) async fn backup(store: &Store) -> sim::Result<(String, Vec<u8>)> {
    let mut backup = store.backup().await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = backup.chunk().await? {
        bytes.extend(chunk);
    }
    Ok((BACKUP.to_owned(), bytes))
}

/// The compressed files of the folder `durable`. Nothing runs between the reads, so they show what `kill -9` would leave.
pub(super) fn copy_store() -> Files {
    let copy = |name: String| {
        let bytes = storage::read(&Path::new(STORE_FOLDER).join(&name)).unwrap();
        (format!("{name}.zlib"), miniz_oxide::deflate::compress_to_vec_zlib(&bytes, 6))
    };
    storage::list(Path::new(STORE_FOLDER))
        .unwrap()
        .into_iter()
        .filter(|name| is_of_store(name))
        .map(copy)
        .collect()
}

pub(super) fn has_store() -> bool {
    storage::exists(Path::new(STORE_FOLDER))
}

pub(super) fn restore_backup(golden: &Path, shards: u16) -> sim::Result {
    let backup = fs::read(golden.join(BACKUP))?;
    durable::restore(
        &backup[..],
        Path::new("/data"),
        &"n1".parse()?,
        &Settings::default().shards(shards).without(durable::Rule::RestoreReadOnly),
        drop,
    )?;
    Ok(())
}

pub(super) fn copy_archive(objects: &MemoryObjects) -> Files {
    let objects = objects.with(|objects| objects.clone());
    objects.into_iter().map(|(name, bytes)| (format!("{ARCHIVE}/{name}"), bytes.to_vec())).collect()
}

pub(super) fn archive(golden: &Path) -> sim::Result<MemoryObjects> {
    let objects = MemoryObjects::default();
    upload(&golden.join(ARCHIVE), "", &objects).map(|()| objects)
}

pub(super) async fn restore_archive(golden: &Path, time: Option<SystemTime>) -> sim::Result {
    let history = archive(golden)?.archive().history().await?;
    let node = "n1".parse()?;
    history
        .restore(
            time,
            (Path::new("/data"), &node),
            &Settings::default().without(durable::Rule::RestoreReadOnly),
            drop,
        )
        .await?;
    Ok(())
}

fn upload(folder: &Path, prefix: &str, objects: &MemoryObjects) -> sim::Result {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            upload(&entry.path(), &format!("{name}/"), objects)?;
        } else {
            let bytes = fs::read(entry.path())?;
            objects.with(|objects| objects.insert(name, bytes.into()));
        }
    }
    Ok(())
}

pub(super) fn install_folder(golden: &Path) -> sim::Result {
    storage::create_dir_all(Path::new(STORE_FOLDER))?;
    for entry in fs::read_dir(golden)? {
        let file = entry?.file_name().into_string().unwrap();
        let Some(name) = file.strip_suffix(".zlib").filter(|name| is_of_store(name)) else { continue };
        let packed = fs::read(golden.join(&file))?;
        let bytes = miniz_oxide::inflate::decompress_to_vec_zlib(&packed).unwrap();
        storage::write_new(&Path::new(STORE_FOLDER).join(name), &bytes)?;
    }
    Ok(())
}

fn is_of_store(name: &str) -> bool {
    ["journal.redb", "journal.wal", "state.redb"].contains(&name) || name.ends_with(".sorted")
}

const ARCHIVE: &str = "archive";
const BACKUP: &str = "durable.backup";
const STORE_FOLDER: &str = "/data/durable";
