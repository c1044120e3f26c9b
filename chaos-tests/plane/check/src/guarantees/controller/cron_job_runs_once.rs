//! Looks for two Jobs of one CronJob with the same scheduled time.

use std::collections::HashMap;

use fairlead_plane_history::Facts;

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-75",
    name: "cron-job-runs-once",
    statement: "A CronJob gets one Job for each scheduled time, even if a status write is lost (rule 9).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut jobs = HashMap::new();
    for (epoch, version) in run.changes().filter(|(_, version)| version.is_create()) {
        let (Facts::Job(job), Some(owner)) = (&version.object.facts, version.object.controller()) else { continue };
        if job.scheduled_for.is_empty() {
            continue;
        }
        found.case();
        // A Job that was deleted may be created again under its name.
        let first = jobs.insert((epoch.start, &owner.uid, &job.scheduled_for), version);
        if let Some(first) = first.filter(|first| first.object.key != version.object.key) {
            found.violation(
                version.pos,
                [first.pos],
                format!("the CronJob {} got two Jobs for {}", owner.name, job.scheduled_for),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Job;

    #[test]
    fn scheduled_time_has_one_job() {
        detects(&GUARANTEE, |h, bad| {
            for (name, time) in [("a", "10:00"), ("b", if bad { "10:00" } else { "10:01" })] {
                h.put(
                    object("jobs", name, Facts::Job(Job { scheduled_for: time.into(), ..Job::default() }))
                        .owned_by("cron"),
                );
            }
        });
    }
}
