//! The timeline of the page: one lane for each fault kind, process and Lease.
//!
//! Activity is summed into a fixed number of columns, so that a lane's size does not depend on the traffic.

use std::collections::BTreeMap;

use fairlead_plane_history::{Event, Role};

use super::{Escaped, duration};
use crate::Report;
use crate::guarantees::{executions, identities, is_contested, lease_facts};
use crate::run::{Run, seconds};

const COLUMNS: usize = 250;
/// The most process lanes in one group.
const LANES_MAX: usize = 24;

const GROUPS: [(&str, &[Role]); 7] = [
    ("Store", &[Role::Store]),
    ("Apiservers", &[Role::Apiserver]),
    ("Electors", &[Role::Elector]),
    ("Controllers", &[Role::Controller]),
    ("Schedulers", &[Role::Scheduler]),
    ("Nodes", &[Role::Node]),
    ("Clients", &[Role::Probe, Role::Informer, Role::Workload]),
];

/// The shapes of one lane, on a canvas of `COLUMNS` by 10.
#[derive(Clone)]
struct Lane {
    duration: u64,
    /// Successes and failures in each column.
    activity: Vec<(u32, u32)>,
    shapes: String,
}

impl Lane {
    fn new(duration: u64) -> Lane {
        Lane { duration: duration.max(1), activity: vec![(0, 0); COLUMNS], shapes: String::new() }
    }

    fn x(&self, at: u64) -> f64 {
        at.min(self.duration) as f64 / self.duration as f64 * COLUMNS as f64
    }

    fn count(&mut self, at: u64, is_ok: bool) {
        let column = (self.x(at) as usize).min(COLUMNS - 1);
        let (ok, failed) = &mut self.activity[column];
        *if is_ok { ok } else { failed } += 1;
    }

    fn bar(&mut self, from: u64, to: u64, class: &str, height: u8, title: &str) {
        let (x, width) = (self.x(from).min(COLUMNS as f64 - 0.5), (self.x(to) - self.x(from)).max(0.5));
        let title = Escaped(title);
        self.shapes += &format!(
            "<rect class=\"{class}\" x=\"{x:.2}\" width=\"{width:.2}\" height=\"{height}\"><title>{title}</title></rect>"
        );
    }

    fn render(&self, name: &str) -> String {
        let most = self.activity.iter().map(|(ok, failed)| ok + failed).max().unwrap_or(0).max(1);
        let (mut good, mut bad) = (String::new(), String::new());
        for (x, &(ok, failed)) in self.activity.iter().enumerate().filter(|(_, it)| **it != (0, 0)) {
            // The square root keeps light traffic visible beside a burst.
            let height = 1.0 + 6.0 * (f64::from(ok + failed) / f64::from(most)).sqrt();
            good += &format!("M{x} 10h1v-{height:.1}h-1z");
            if failed > 0 {
                bad += &format!("M{x} 10h1v-{:.1}h-1z", (height * f64::from(failed) / f64::from(ok + failed)).max(1.0));
            }
        }
        format!(
            "<div class=\"row\"><div class=\"key\">{0}</div><svg class=\"lane\" role=\"img\" aria-label=\"{0}\" viewBox=\"0 0 {COLUMNS} 10\" \
             preserveAspectRatio=\"none\"><path class=\"f-ok\" d=\"{good}\"/><path class=\"f-bad\" d=\"{bad}\"/>{1}</svg></div>\n",
            Escaped(name),
            self.shapes
        )
    }
}

pub(super) fn timeline(run: &Run<'_>, report: &Report) -> String {
    let empty = Lane::new(duration(run.history));
    let mut html = format!("<h2>Timeline</h2>\n{LEGEND}{}{}", axis(&empty), phases(run, &empty));
    let mut violations = empty.clone();
    for violation in report.results.iter().flat_map(|result| &result.violations) {
        let at = run.at(violation.line.saturating_sub(2));
        violations.bar(at, at, "f-bad", 10, &violation.summary);
    }
    if !violations.shapes.is_empty() {
        html += &violations.render("violations");
    }
    let mut faults = BTreeMap::new();
    for fault in &run.faults {
        let (class, witness) = if fault.witnesses.is_empty() {
            ("f-unk", "no witness".to_owned())
        } else {
            ("f-warn", fault.witnesses.join("; "))
        };
        let title = format!("{} on {}: {witness}", fault.kind, fault.targets.join(", "));
        faults.entry(fault.kind).or_insert_with(|| empty.clone()).bar(fault.at, fault.end_at, class, 10, &title);
    }
    html += &group("Faults", faults.iter().map(|(kind, lane)| lane.render(kind)).collect());
    let (processes, containers) = (processes(run, &empty), containers(run, &empty));
    for (title, roles) in GROUPS {
        let names = run
            .processes
            .iter()
            .filter(|(_, log)| log.lives.last().is_some_and(|life| roles.contains(&life.info.role)));
        let names: Vec<&str> = names.map(|(name, _)| *name).collect();
        let mut lanes = if roles == [Role::Store] { revisions(run, &empty) } else { String::new() };
        for name in names.iter().take(LANES_MAX) {
            lanes.extend(processes.get(name).map(|lane| lane.render(name)));
            lanes.extend(containers.get(name).map(|lane| lane.render("containers")));
        }
        if names.len() > LANES_MAX {
            lanes += &format!("<p class=\"soft\">And {} more.</p>\n", names.len() - LANES_MAX);
        }
        html += &group(title, lanes);
    }
    html + &axis(&empty)
}

const LEGEND: &str = "<p class=\"legend\"><i class=\"f-ok\"></i>requests, revisions or running containers\
    <i class=\"f-bad\"></i>failed requests<i class=\"f-lead\"></i>holds the Lease<i class=\"f-warn\"></i>fault\
    <i class=\"f-unk\"></i>fault without a witness<i class=\"f-pause\"></i>paused<i class=\"f-soft\"></i>down. \
    Point at a bar for details.</p>\n";

fn group(title: &str, lanes: String) -> String {
    if lanes.is_empty() { lanes } else { format!("<h3 class=\"group\">{title}</h3>\n{lanes}") }
}

fn axis(lane: &Lane) -> String {
    let ticks: String = (0..=4).map(|tick| format!("<span>{}</span>", seconds(lane.duration / 4 * tick))).collect();
    format!("<div class=\"axis\"><span></span><div>{ticks}</div></div>\n")
}

fn phases(run: &Run<'_>, lane: &Lane) -> String {
    let spans = run.events().filter_map(|(_, at, event)| match event {
        Event::Phase(phase) => {
            Some(format!("<span style=\"left:{:.2}%\">{phase:?}</span>", lane.x(at) * 100.0 / COLUMNS as f64))
        }
        _ => None,
    });
    format!(
        "<div class=\"row\"><div class=\"key\">phase</div><div class=\"strip\">{}</div></div>\n",
        spans.collect::<String>()
    )
}

fn revisions(run: &Run<'_>, empty: &Lane) -> String {
    let mut lane = empty.clone();
    for (_, at, event) in run.events() {
        match event {
            Event::Store(_) => lane.count(at, true),
            Event::Restore(restore) => {
                lane.bar(at, at, "f-warn", 10, &format!("restored to revision {}", restore.revision))
            }
            _ => {}
        }
    }
    lane.render("revisions")
}

/// For each process: the requests that it sent or served, when it was down or paused, and its terms.
fn processes<'a>(run: &'a Run<'a>, empty: &Lane) -> BTreeMap<&'a str, Lane> {
    let mut lanes = BTreeMap::new();
    for (&name, log) in &run.processes {
        let (mut lane, mut down_since) = (empty.clone(), 0);
        for life in &log.lives {
            lane.bar(down_since, run.at(life.start), "f-soft", 10, "down");
            life.pauses
                .iter()
                .for_each(|&(from, to)| lane.bar(run.at(from), run.at(to.min(life.end)), "f-pause", 10, "paused"));
            down_since = run.at(life.end);
        }
        if down_since < lane.duration {
            lane.bar(down_since, u64::MAX, "f-soft", 10, "down");
        }
        lanes.insert(name, lane);
    }
    for call in &run.calls {
        for (name, reply) in [(&call.request.server, call.sent), (&call.request.client, call.delivered)] {
            if let Some((lane, reply)) = lanes.get_mut(name.as_str()).zip(reply) {
                lane.count(reply.at, !matches!(reply.response.code, 0 | 410 | 429 | 500..));
            }
        }
    }
    let identities = identities(run);
    for epoch in &run.epochs {
        for version in
            epoch.since("leases", 0).filter(|it| !it.deleted && it.old.and_then(lease_facts) != lease_facts(it.object))
        {
            let Some(lease) = lease_facts(version.object).filter(|_| is_contested(run, &version.object.key)) else {
                continue;
            };
            let end = epoch
                .after(version)
                .find(|it| it.deleted || lease_facts(it.object) != Some(lease))
                .map_or(epoch.end_at, |it| it.at);
            if let Some(lane) = identities
                .get(lease.holder.as_str())
                .and_then(|name| lanes.get_mut(name))
                .filter(|_| end > epoch.start_at)
            {
                lane.bar(
                    version.at.max(epoch.start_at),
                    end,
                    "f-lead",
                    3,
                    &format!("holds {} in epoch {}", version.object.key, lease.transitions),
                );
            }
        }
    }
    lanes
}

/// For each node: how many containers run.
fn containers<'a>(run: &Run<'a>, empty: &Lane) -> BTreeMap<&'a str, Lane> {
    let mut lanes = BTreeMap::new();
    for execution in executions(run).iter().filter(|it| !it.is_sandbox()) {
        let lane = lanes.entry(execution.container.node.as_str()).or_insert_with(|| empty.clone());
        let [from, to] = [execution.start, execution.stop].map(|pos| (lane.x(run.at(pos)) as usize).min(COLUMNS - 1));
        lane.activity[from..=to.max(from)].iter_mut().for_each(|(running, _)| *running += 1);
    }
    lanes
}
