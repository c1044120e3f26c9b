//! Whether a lease is gone for good, told only when nobody can let it live again.
//!
//! One whose end was reached is there until that is applied: a leader that is elected meanwhile gives it its whole TTL once more.
//! Source: etcd `server/lease/lessor.go` `Renew`, which waits for the same.

use std::pin::pin;
use std::sync::Mutex;

use tokio::time::Instant;

use super::Lessor;

/// Waits until a lease is gone (`true`) or does not end here (`false`).
pub(crate) async fn is_gone(lessor: &Mutex<Lessor>, id: i64) -> bool {
    let settled = lessor.lock().expect("no holder panics").settled();
    loop {
        let mut news = pin!(settled.notified());
        // Before the look, so that nothing after it is missed.
        news.as_mut().enable();
        {
            let lessor = lessor.lock().expect("no holder panics");
            if !lessor.exists(id) {
                return true;
            }
            if !lessor.is_ending(id, Instant::now()) {
                return false;
            }
        }
        news.await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ID: i64 = 7;

    /// On a leader where a lease of a second has reached its end.
    async fn ending() -> Mutex<Lessor> {
        let mut lessor = Lessor::new();
        lessor.promote(Instant::now(), Duration::ZERO);
        assert!(lessor.grant(ID, 1, Instant::now()));
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(lessor.expired(Instant::now(), 1), [ID]);
        Mutex::new(lessor)
    }

    /// What is told when `change` happens a while after the question, and nothing before.
    async fn told_after(change: impl FnOnce(&mut Lessor)) -> bool {
        let lessor = ending().await;
        let mut told = pin!(is_gone(&lessor, ID));
        assert!(tokio::time::timeout(Duration::from_secs(60), &mut told).await.is_err(), "its end is not applied yet");
        change(&mut lessor.lock().unwrap());
        told.await
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_said_to_be_gone_only_when_its_end_is_applied() {
        assert!(is_gone(&Mutex::new(Lessor::new()), ID).await, "there never was one");
        assert!(told_after(|lessor| assert!(lessor.revoke(ID))).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_that_another_leader_lets_live_is_not_gone() {
        assert!(!told_after(Lessor::demote).await);
        assert!(!told_after(|lessor| lessor.promote(Instant::now(), Duration::ZERO)).await);
    }
}
