//! Values for which etcd uses the default, so that a deployment may have them without anyone having noticed.

use fairlead_store::base::config::duration;

use super::notice::Notice;
use super::settings::Settings;
use super::table::Flag;
use super::value;

/// Whether `text` stands for the default of `flag`, although it is no valid value.
pub(super) fn stands_for_default(flag: &Flag, text: &str) -> bool {
    match flag.name {
        "snapshot-count" | "max-concurrent-streams" | "compaction-batch-limit" | "self-signed-cert-validity" => {
            value::integer(text).is_ok_and(|number| number == 0)
        }
        "watch-progress-notify-interval" => duration::parse(text).is_some_and(|time| time.is_zero()),
        "grpc-keepalive-min-time" => text.strip_prefix('-').and_then(duration::parse).is_some(),
        "auto-compaction-retention" => text.is_empty(),
        "metrics" => !matches!(text, "" | "basic" | "extensive"),
        _ => false,
    }
}

/// Warns of a retention with which etcd starts, but practically never compacts.
pub(super) fn note_retention(settings: &mut Settings) {
    const NAME: &str = "auto-compaction-retention";
    if settings.text("auto-compaction-mode") == "revision" && value::unsigned(settings.text(NAME)).is_err() {
        let reason = "in revision mode, a duration retains as many revisions as it has nanoseconds; use periodic mode";
        settings.note(Notice::Unused { spelt: settings.place(NAME), reason });
    }
}

#[cfg(test)]
mod tests {
    use fairlead_store::base::config::{AutoCompaction, Config};

    use crate::etcd_flags::{Notice, Request, Serve, parse};

    fn serve(flags: &str, file: &str) -> Serve {
        match parse(flags.split(' ').map(Into::into), [], |_| Ok(file.into())) {
            Ok(Request::Serve(serve)) => *serve,
            other => panic!("{flags}: {other:?}"),
        }
    }

    #[test]
    fn values_with_which_etcd_starts_are_accepted_with_a_warning() {
        for flag in [
            "--snapshot-count=0",
            "--max-concurrent-streams=0",
            "--experimental-compaction-batch-limit=0",
            "--self-signed-cert-validity=0",
            "--watch-progress-notify-interval=0s",
            "--grpc-keepalive-min-time=-1s",
            "--auto-compaction-retention=",
            "--metrics=all",
        ] {
            let serve = serve(flag, "");
            crate::etcd_flags::etcd_flags_test::assert_default(&serve.config, flag);
            assert!(matches!(serve.notices[0], Notice::Defaulted { .. }), "{flag}");
        }
        let never = serve("--auto-compaction-mode=revision --auto-compaction-retention=5m", "");
        assert_eq!(never.config.auto_compaction, AutoCompaction::Revision(300_000_000_000));
        assert!(matches!(never.notices[..], [Notice::Unused { .. }]));
        let file = serve("--config-file=f", "listen-client-urls: http://127.0.0.1:1");
        assert_eq!(file.config.advertise_client_urls, Config::default().advertise_client_urls);
    }
}
