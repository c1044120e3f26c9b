//! Delta debugging over the parts of a history.
//!
//! A part is left out whole, so that its absence is no violation of its own. Phases, processes and faults always stay.

use std::collections::{BTreeSet, HashMap};

use fairlead_chaos_tests::shrink::Delta;
use fairlead_plane_check::{Report, check_recording};
use fairlead_plane_history::{Event, History, InformerStep, Item, Record, Recording, WatchStep};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Samples,
    /// A read or a watch with its responses, or an informer.
    Reader(u64),
    /// All that mentions the objects of a name.
    Object(String),
}

/// The smallest history found that has a guarantee's first violation, and violates no guarantee that the whole one does not.
/// `goes_on` is asked before each check.
pub fn shrink_history(whole: &Recording, guarantee: &str, goes_on: &mut dyn FnMut() -> bool) -> Recording {
    let summary = |report: &Report| {
        let checked = report.results.iter().find(|it| it.guarantee.name == guarantee)?;
        Some(checked.violations.first()?.summary.clone())
    };
    let (original, mut smallest) = (check_recording(whole), whole.clone());
    let passes: [fn(&Part) -> bool; 2] =
        [|part| matches!(part, Part::Samples | Part::Reader(_)), |part| matches!(part, Part::Object(_))];
    for is_tried in passes {
        let (base, of_records) = (smallest.clone(), parts(&smallest.history));
        let tried = Vec::from_iter(of_records.iter().flatten().filter(|it| is_tried(it)).collect::<BTreeSet<_>>());
        let mut search = Delta::new(tried.len());
        while let Some(kept) = search.question().filter(|_| goes_on()) {
            let kept: BTreeSet<&Part> = kept.into_iter().map(|index| tried[index]).collect();
            let candidate = only(&base, &of_records, &|part| !is_tried(part) || kept.contains(part));
            let report = check_recording(&candidate);
            let is_same = summary(&report) == summary(&original)
                && report.violated().iter().all(|name| original.violated().contains(name));
            search.answer(is_same);
            if is_same {
                smallest = candidate;
            }
        }
    }
    smallest
}

fn object(item: &Item) -> Part {
    Part::Object(item.name.clone())
}

/// For each record, the parts that it belongs to.
fn parts(history: &History) -> Vec<Vec<Part>> {
    let mut calls = HashMap::new();
    for record in &history.records {
        match &record.event {
            Event::Request(it) if it.verb.is_write() => drop(calls.insert(it.id, Part::Object(it.key.name.clone()))),
            Event::Response(it) => {
                // A generated name.
                if let Some((part, item)) = calls.get_mut(&it.id).zip(it.object.as_ref().filter(|_| it.is_success())) {
                    *part = object(item);
                }
            }
            _ => {}
        }
    }
    let call = |id: u64| calls.get(&id).cloned().unwrap_or(Part::Reader(id));
    let of_record = |record: &Record| match &record.event {
        Event::Memory(_) => vec![Part::Samples],
        Event::Store(it) => vec![Part::Object(it.object.key.name.clone())],
        Event::Container(it) => vec![Part::Object(it.pod.name.clone())],
        Event::Request(it) => vec![call(it.id)],
        Event::Response(it) => vec![call(it.id)],
        Event::Watch(it) => match &it.step {
            WatchStep::Event(_, item) => vec![call(it.id), object(item)],
            _ => vec![call(it.id)],
        },
        Event::Informer(it) => match &it.step {
            InformerStep::Add(item) | InformerStep::Update(item) | InformerStep::Delete(item) => {
                vec![Part::Reader(it.id), object(item)]
            }
            _ => vec![Part::Reader(it.id)],
        },
        _ => Vec::new(),
    };
    history.records.iter().map(of_record).collect()
}

fn only(whole: &Recording, parts: &[Vec<Part>], is_kept: &dyn Fn(&Part) -> bool) -> Recording {
    let mut kept = Recording::from(History { header: whole.history.header.clone(), records: Vec::new() });
    for (index, record) in
        whole.history.records.iter().enumerate().filter(|(index, _)| parts[*index].iter().all(is_kept))
    {
        let (mut record, mut content) = (record.clone(), whole.contents.get(&index).cloned());
        let items = match &mut record.event {
            Event::Response(it) => it.list.as_mut().map(|list| &mut list.items),
            Event::Informer(it) => match &mut it.step {
                InformerStep::Synced(items) | InformerStep::Snapshot(items) => Some(items),
                _ => None,
            },
            _ => None,
        };
        if let Some(items) = items {
            let mut stays = items.iter().map(|item| is_kept(&object(item)));
            content.iter_mut().for_each(|content| content.objects.retain(|_| stays.next() == Some(true)));
            items.retain(|item| is_kept(&object(item)));
        }
        kept.contents.extend(content.map(|content| (kept.history.records.len(), content)));
        kept.history.records.push(record);
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation_test::unpack;

    #[test]
    fn paused_leader_shrinks_to_its_lease_and_its_write() {
        let whole = Recording::read(unpack("../check/fixtures/upstream-paused-leader.jsonl.gz").as_bytes()).unwrap();
        let small = shrink_history(&whole, "no-deposed-writes", &mut || true);
        assert!(check_recording(&small).violated().contains(&"no-deposed-writes"));
        assert!(small.history.records.len() * 10 < whole.history.records.len(), "{}", small.history.records.len());
        assert_eq!(shrink_history(&whole, "no-deposed-writes", &mut || false), whole);
    }
}
