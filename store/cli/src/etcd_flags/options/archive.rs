//! The flags of the continuous archive.

use std::time::Duration;

use fairlead_destination::Destination;
use fairlead_store::base::config::Invalid;
use fairlead_store::base::config::archive;

use crate::etcd_flags::settings::Settings;

const NAME_BYTES_MAX: usize = 253;

pub(super) fn read(flags: &Settings, backup_retention: usize) -> Result<archive::Settings, Invalid> {
    let mut settings = archive::Settings::default();
    let destination = Some(flags.text("archive-to")).filter(|text| !text.is_empty()).map(Destination::open);
    // The value is not repeated, because it may have a password.
    settings.destination = destination.transpose().map_err(|error| {
        Invalid::new("the destination", error.to_string(), "a directory, or s3://BUCKET/PREFIX")
            .at(flags.place("archive-to"))
    })?;
    settings.interval = flags.time("archive-interval")?;
    if !settings.interval.is_zero() && settings.interval < Duration::from_millis(100) {
        let given = format!("{:?}", flags.text("archive-interval"));
        return Err(Invalid::new(given, "the shortest interval is 100ms", "5s").at(flags.place("archive-interval")));
    }
    settings.retention = match flags.unsigned("archive-retention")? {
        0 => backup_retention,
        count => usize::try_from(count).unwrap_or(usize::MAX),
    };
    settings.name = Some(flags.text("archive-name").to_owned()).filter(|name| !name.is_empty());
    if settings.name.as_ref().is_some_and(|name| name.len() > NAME_BYTES_MAX) {
        let problem = format!("it has more than {NAME_BYTES_MAX} bytes");
        return Err(Invalid::new("the name", problem, "production").at(flags.place("archive-name")));
    }
    let key_file = Some(flags.text("archive-key-file")).filter(|text| !text.is_empty());
    settings.is_plain =
        key_file.is_some_and(|path| std::fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() == 0));
    let key_file = key_file.filter(|_| !settings.is_plain);
    let keys =
        key_file.map(|path| fairlead_store::archive::Keys::read(path.as_ref())).transpose().map_err(|error| {
            Invalid::new("the key", error.to_string(), "a file from age-keygen").at(flags.place("archive-key-file"))
        })?;
    settings.recipients = keys.unwrap_or_default().recipients().to_vec();
    settings.key_file = key_file.map(Into::into);
    Ok(settings)
}
