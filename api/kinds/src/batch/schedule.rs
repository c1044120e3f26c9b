//! Times at which a cron job begins: five fields as cron has them, or a word for them; and the zone they are told in.
//!
//! Does not: compute the next time, which is the controller's.
//! Source: github.com/robfig/cron v3 `parser.go` (`ParseStandard`), k8s.io/kubernetes `pkg/util/parsers/cron.go`,
//! `pkg/apis/batch/validation/validation.go` (`validateTimeZone`).

use fairlead_api::cron;

/// Complains in upstream's words unless it is a schedule.
pub(super) fn check(schedule: &str) -> Result<(), String> {
    let mut rest = schedule;
    if ["TZ=", "CRON_TZ="].iter().any(|prefix| schedule.starts_with(prefix)) {
        let Some((zone, after)) = schedule.split_once(' ') else {
            // Where upstream's parser falls over, and is caught.
            return Err("invalid schedule format: runtime error: slice bounds out of range [:-1]".to_owned());
        };
        let zone = zone.split_once('=').map(|(_, zone)| zone).unwrap_or_default();
        is_zone(zone).map_err(|said| format!("provided bad location {zone}: {said}"))?;
        rest = after.trim();
    }
    cron::parse(rest).map(drop)
}

/// Whether a zone is in IANA's database, or one of the two that every system has.
fn is_zone(name: &str) -> Result<(), String> {
    let is_known = matches!(name, "" | "UTC" | "Local")
        || jiff::tz::TimeZone::get(name).is_ok_and(|zone| zone.iana_name() == Some(name));
    match name.starts_with('/') || name.split('/').any(|part| part == "..") || name.contains('\\') {
        true => Err("time: invalid location name".to_owned()),
        false if !is_known => Err(format!("unknown time zone {name}")),
        false => Ok(()),
    }
}

/// What is wrong with the name of a time zone.
pub(super) fn zone_problems(name: &str) -> Vec<String> {
    const LETTERS_MAX: usize = 14;
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b'+');
    let is_part = |part: &str| {
        let has_good_length = (1..=LETTERS_MAX).contains(&part.len());
        has_good_length && !matches!(part, "." | "..") && !part.starts_with('-') && part.bytes().all(is_letter)
    };
    if name.is_empty() {
        return vec!["timeZone must be nil or non-empty string".to_owned()];
    }
    if !name.split('/').all(is_part) {
        return vec![format!("unknown time zone {name}")];
    }
    let is_local = name.eq_ignore_ascii_case("Local");
    let said = "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones";
    is_local.then(|| said.to_owned()).into_iter().chain(is_zone(name).err()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_are_crons() {
        for (schedule, said) in [
            ("*/5 0-6,12 1 JAN-mar ?", ""),
            ("@every 1h30m", ""),
            ("@midnight", ""),
            ("TZ=Europe/Paris 0 0 * * *", ""),
            ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
            ("60 * * * *", "end of range (60) above maximum (59): 60"),
            ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
            ("5-3 * * * *", "beginning of range (5) beyond end of range (3): 5-3"),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
            ("x-2-3 * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
            ("1/2/3 * * * *", "too many slashes: 1/2/3"),
            ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
            ("@now", "unrecognized descriptor: @now"),
            ("@every x", "failed to parse duration @every x: time: invalid duration \"x\""),
            ("TZ=Mars/Base 0 0 * * *", "provided bad location Mars/Base: unknown time zone Mars/Base"),
            ("TZ=0", "invalid schedule format: runtime error: slice bounds out of range [:-1]"),
        ] {
            assert_eq!(check(schedule).err().unwrap_or_default(), said, "{schedule}");
        }
    }

    #[test]
    fn zones_are_ianas() {
        for (zone, said) in [
            ("Europe/Paris", ""),
            ("UTC", ""),
            ("", "timeZone must be nil or non-empty string"),
            ("europe/paris", "unknown time zone europe/paris"),
            ("a b", "unknown time zone a b"),
            ("Local", "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"),
        ] {
            assert_eq!(zone_problems(zone).join("\n"), said, "{zone}");
        }
    }
}
