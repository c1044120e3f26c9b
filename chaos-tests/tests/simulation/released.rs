//! A history that the first release wrote still opens, keeps its verdict, and its plan can be replayed.

use std::path::Path;

use fairlead_chaos_tests::run::{Verdict, check_file, replay_plan};

#[test]
fn history_and_plan_of_the_first_release_open() {
    let path = Path::new("histories/released.jsonl");
    let (verdict, judged) = check_file(path).expect("it opens");
    assert_eq!(verdict, Verdict::Pass, "{judged:#?}");
    let plan = replay_plan(path).expect("it has a plan");
    assert_eq!(plan.schedule.iter().map(|planned| planned.fault.id()).collect::<Vec<_>>(), ["F-01", "F-20"]);
    let text = std::fs::read_to_string(path).expect("it can be read");
    let header: serde_json::Value = serde_json::from_str(text.lines().next().expect("a header")).expect("JSON");
    assert_eq!(serde_json::to_value(&plan).expect("it serializes"), header["plan"], "nothing of the plan is lost");
}
