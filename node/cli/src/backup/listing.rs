//! `rookery backup ls`

use std::fs;
use std::path::Path;

use schemars::JsonSchema;
use serde::Serialize;
use server::backup::Header;

use super::{PARTIAL, header_of, made_at, usage_error};
use crate::exit::Failure;
use crate::out;

/// A backup in a directory.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Listed {
    /// The file name.
    file: String,
    bytes: u64,
    #[serde(flatten)]
    header: Header,
    /// RFC 3339.
    made_at: String,
}

/// The backups in `folder`, oldest first. Reads only their headers, and reports the files that have none.
pub(crate) fn list(folder: &Path) -> Result<Vec<Listed>, Failure> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(folder).map_err(usage_error(folder))? {
        let entry = entry.map_err(usage_error(folder))?;
        let (path, file) = (entry.path(), entry.file_name().display().to_string());
        if !path.is_file() || path.extension().is_some_and(|extension| extension == PARTIAL) {
            continue;
        }
        match header_of(&path).and_then(|header| Ok((header, fs::metadata(&path)?.len()))) {
            Ok((header, bytes)) => backups.push(Listed { file, bytes, made_at: made_at(&header), header }),
            Err(error) => out::say(&format!("skipping {}: {error}", out::printable(&file))),
        }
    }
    backups.sort_by_key(|backup| (backup.header.made_at_ms, backup.file.clone()));
    Ok(backups)
}

pub(crate) fn table(backups: &[Listed]) -> String {
    let rows = backups.iter().map(|backup| {
        [backup.file.clone(), backup.made_at.clone(), backup.bytes.to_string(), backup.header.cluster.clone()]
    });
    out::table(["FILE", "MADE", "BYTES", "CLUSTER"], rows)
}
