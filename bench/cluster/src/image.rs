//! An OCI archive with the machine's static busybox, which sleeps.

use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_image::{ArchiveFile, ArchiveImage, write_archive};

use crate::programs::on_path;

pub(crate) const NAME: &str = "fairlead.local/busybox:1";
/// In the sandbox's directory.
pub(crate) const ARCHIVE: &str = "image.tar";

pub(crate) fn write(sandbox: &Sandbox) -> Result<()> {
    let busybox = std::fs::read(on_path("busybox")?).during("read busybox")?;
    let mut image = ArchiveImage::new(NAME, vec![ArchiveFile::file("busybox", 0o755, busybox)]);
    image.entrypoint = ["/busybox", "sleep", "999999"].map(str::to_owned).into();
    write_archive(&sandbox.directory().join(ARCHIVE), &image).during("build the image's archive")
}
