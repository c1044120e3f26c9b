//! The flags of scheduled backups.

use std::time::Duration;

use fairlead_store::base::config::Invalid;
use fairlead_store::base::config::backup;

use crate::etcd_flags::settings::Settings;

pub(super) fn read(flags: &Settings) -> Result<backup::Settings, Invalid> {
    let rejected =
        |name, why, remedy| Invalid::new(format!("{:?}", flags.text(name)), why, remedy).at(flags.place(name));
    if fairlead_destination::is_url(flags.text("backup-dir")) {
        let invalid = Invalid::new("a URL", "it must be a local directory", "--archive-to for a bucket");
        return Err(invalid.at(flags.place("backup-dir")));
    }
    let mut settings = backup::Settings::default();
    settings.directory = Some(flags.text("backup-dir")).filter(|path| !path.is_empty()).map(Into::into);
    settings.interval = flags.time("backup-interval")?;
    if settings.interval < Duration::from_secs(1) {
        return Err(rejected("backup-interval", "the shortest interval is 1s", "12h"));
    }
    settings.retention = usize::try_from(flags.unsigned("backup-retention")?).unwrap_or(usize::MAX);
    if settings.retention == 0 {
        return Err(rejected(
            "backup-retention",
            "at least one backup must be retained",
            "5, or no --backup-dir for no backups",
        ));
    }
    Ok(settings)
}
