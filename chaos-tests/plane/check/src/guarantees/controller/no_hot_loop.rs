//! Counts the writes of components that take an object back to a state that it has just had.

use std::collections::{HashMap, VecDeque};

use fairlead_plane_history::Object;

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-70",
    name: "no-hot-loop",
    statement: "Without faults, no component rewrites one object without progress more often in 10 s than the \
                limit allows.",
    check,
};

const WINDOW_MS: u64 = 10_000;

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut recent = HashMap::<_, VecDeque<usize>>::new();
    let is_same = |a: &Object, b: &Object| {
        (&a.facts, &a.labels, &a.owners, &a.finalizers) == (&b.facts, &b.labels, &b.owners, &b.finalizers)
    };
    for (epoch, version) in
        run.changes().filter(|(_, it)| !matches!(it.object.key.resource.as_str(), "leases" | "events"))
    {
        let Some(call) = run.writer(version).filter(|call| run.is_from_component(call)) else { continue };
        let is_calm = run.calm.within(version.at, version.at.saturating_add(1)).next().is_some();
        found.cases += u64::from(is_calm);
        if !is_calm || !epoch.back_from(version).skip(1).take(2).any(|earlier| is_same(earlier.object, version.object))
        {
            continue;
        }
        let writes = recent.entry(&version.object.key).or_default();
        writes.push_back(version.pos);
        while writes.pop_front_if(|first| version.at.saturating_sub(run.at(*first)) > ms(WINDOW_MS)).is_some() {}
        if writes.len() as u64 > run.limits.hot_writes {
            let summary =
                format!("{} rewrote {} {} times in 10 s", call.request.client, version.object.key, writes.len());
            found.violation(version.pos, writes.drain(..), summary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn many_writes_must_make_progress() {
        detects(&GUARANTEE, |h, bad| {
            for count in 0..120 {
                h.write("ctl", map("a").label("count", &if bad { count % 2 } else { count }.to_string()));
                h.write("user", map("b"));
            }
        });
    }
}
