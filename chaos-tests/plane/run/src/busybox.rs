//! The image of the demo and of scenarios with real containers, built from the machine's own busybox so that it needs no registry.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use fairlead_image::{ArchiveImage, busybox_files, write_archive};
pub use fairlead_plane_workload::IMAGE as NAME;

use crate::Error;
use crate::error::During as _;

/// A dynamically linked program names its loader (`/lib64/ld-linux-x86-64.so.2`) right after its headers.
fn is_static(program: &Path) -> bool {
    let mut head = [0; 4096];
    let read = std::fs::File::open(program).and_then(|mut file| file.read_exact(&mut head));
    read.is_ok() && head.starts_with(b"\x7fELF") && !head.windows(4).any(|window| window == b"/ld-")
}

/// Writes the archive into `directory`. `None` if there is no statically linked busybox in `PATH`.
pub fn build(directory: &Path) -> Result<Option<PathBuf>, Error> {
    let Some(busybox) = fairlead_files::programs_on_path("busybox").into_iter().find(|each| is_static(each)) else {
        return Ok(None);
    };
    let files = busybox_files(&busybox).during(format_args!("read {}", busybox.display()))?;
    let mut image = ArchiveImage::new(NAME, files);
    image.command = vec!["sh".to_owned()];
    image.env = vec!["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned()];
    let archive = directory.join("busybox.tar");
    write_archive(&archive, &image).during(format_args!("write {}", archive.display()))?;
    Ok(Some(archive))
}
