//! Runs the user's faults one at a time, and records each with its effect.
//!
//! Guarantees: a fault starts only while every endpoint serves. Its `end` command runs whenever its `start` command has, even
//! if that failed. No further fault starts after a failure.

use tokio::time::{sleep, timeout};

use super::faults::Fault;
use super::{Probes, Subject, Target, command};
use crate::history::{FaultStep, Figures};

/// Returns when the run's time or its one round is over, or when it is stopped. An error says why the run cannot go on.
#[fairlead_task::compiled_once]
pub async fn inject_faults(subject: &dyn Subject, probes: &Probes) -> Result<(), String> {
    let (faults, length) = (&subject.schedule().faults.0, subject.schedule().length_max());
    for (index, fault) in faults.iter().cycle().enumerate() {
        if index == faults.len() && subject.schedule().length.is_none() {
            return Ok(());
        }
        if subject.now() + fault.after + fault.length > length {
            if index < faults.len() {
                subject.doubt(format!("no time was left for the fault {:?}; raise --for, or omit it", fault.name));
            }
            break;
        }
        let prepared = subject.stop().run_until_cancelled(prepare(subject, probes, fault, index / faults.len())).await;
        let Some(target) = prepared else { break };
        let target = target.map_err(|why| format!("fault {:?} was not started: {why}", fault.name))?;
        let injected = inject(subject, probes, index as u64 + 1, fault, target).await;
        injected.map_err(|why| format!("fault {:?}: {why}", fault.name))?;
    }
    subject.stop().run_until_cancelled(sleep(length.saturating_sub(subject.now()))).await;
    Ok(())
}

/// Waits until all endpoints serve, or the run is stopped. An error names those that do not serve in time.
#[fairlead_task::compiled_once]
pub async fn recovery(subject: &dyn Subject, probes: &Probes) -> Result<(), String> {
    let (since, limit) = (subject.now(), subject.schedule().recovery_timeout);
    let recovered = timeout(limit, subject.stop().run_until_cancelled(probes.until_all_serve())).await;
    recovered.map(drop).map_err(|_| format!("{} did not serve within {limit:?}", probes.not_serving(since).join(", ")))
}

async fn prepare(subject: &dyn Subject, probes: &Probes, fault: &Fault, round: usize) -> Result<Target, String> {
    sleep(fault.after).await;
    recovery(subject, probes).await?;
    match fault.target {
        Some(role) => subject.find(role, round).await,
        None => Ok(Target::default()),
    }
}

async fn inject(subject: &dyn Subject, probes: &Probes, id: u64, fault: &Fault, target: Target) -> Result<(), String> {
    if subject.stop().is_cancelled() {
        return Ok(());
    }
    let log = subject.history().with_extension("faults.log");
    let Target { members, variables, label } = target;
    subject.record_fault(
        id,
        FaultStep::Planned { kind: fault.name.clone(), members: Vec::new(), figures: Figures::new() },
    );
    subject.record_fault(id, FaultStep::Applied { members, figures: Figures::new() });
    subject.show(&format!("fault {:?} starts{label}", fault.name));
    probes.start_window();
    let started = command::run(&fault.start, &variables, fault.timeout, &log).await;
    match &started {
        Ok(()) => subject.stop().run_until_cancelled(sleep(fault.length)).await.unwrap_or_default(),
        Err(error) => subject.record_fault(id, FaultStep::Missed { why: format!("its start command {error}") }),
    }
    let has_started = started.is_ok();
    let witness = || {
        let (figures, was_noticed) = probes.window();
        if was_noticed || fault.may_go_unnoticed {
            subject.record_fault(id, FaultStep::Witnessed { figures });
        } else if has_started {
            let hint = "if that is expected, set `may-go-unnoticed: true` on it";
            subject.show(&format!("fault {:?} had no visible effect; {hint}", fault.name));
        }
    };
    if let Some(end) = &fault.end {
        let ended = command::run(end, &variables, fault.timeout, &log).await.inspect_err(|_| witness());
        ended
            .map_err(|why| format!("its end command {why}, so it may still be active{label}; see {}", log.display()))?;
    }
    subject.record_fault(id, FaultStep::Healed { figures: Figures::new() });
    subject.show(&format!("fault {:?} has ended", fault.name));
    started.map_err(|why| format!("its start command {why}; see {}", log.display()))?;
    let recovered = recovery(subject, probes).await;
    witness();
    recovered
}
