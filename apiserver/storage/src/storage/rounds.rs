//! Questions that go to the store together.
//!
//! ```text
//! question ─▶ waiting ─┬─ the first lets all others ask that are ready, and takes their round to the store
//!                      └─ the others wait for their answers
//! ```
//! So what a small read costs falls as more of them come, and one alone is not held up.
//! Promises: a round begins after all of its questions came, so that an answer is as new as that of a read of its own; who gives up
//! takes nobody's answer along. Does not: know what is asked, or ask again after an error.

use std::fmt;
use std::future::Future;

use fairlead_sync::Mutex;
use futures::future::join_all;
use tokio::sync::oneshot;

use super::Error;

/// Questions of one round: etcd's default for operations of a transaction.
const QUESTIONS_MAX: usize = 128;

type Teller<A> = oneshot::Sender<Result<A, Error>>;

/// See above.
pub(super) struct Rounds<Q, A> {
    /// Questions of the round that is to begin next.
    waiting: Mutex<Vec<(Q, Teller<A>)>>,
}

/// Whoever takes a round to the store. Dropped before that, it sends all others away, to ask again.
struct Leader<'r, Q, A> {
    rounds: &'r Rounds<Q, A>,
    has_begun: bool,
}

impl<Q, A> Default for Rounds<Q, A> {
    fn default() -> Self {
        Rounds { waiting: Mutex::default() }
    }
}

impl<Q, A> fmt::Debug for Rounds<Q, A> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Rounds").field("waiting", &self.waiting.lock().len()).finish()
    }
}

impl<Q: Clone, A> Rounds<Q, A> {
    /// The answer to a question; `read` gives those of a round, in order.
    ///
    /// # Errors
    /// Those of `read`.
    pub(super) async fn ask<F>(&self, question: Q, read: impl Fn(Vec<Q>) -> F) -> Result<A, Error>
    where
        F: Future<Output = Result<Vec<A>, Error>>,
    {
        loop {
            let (tell, answer) = oneshot::channel();
            if let Some(leader) = self.join(question.clone(), tell) {
                leader.lead(&read).await;
            }
            if let Ok(answer) = answer.await {
                return answer;
            }
        }
    }
}

impl<Q, A> Rounds<Q, A> {
    /// Adds a question; the first of a round leads it.
    fn join(&self, question: Q, tell: Teller<A>) -> Option<Leader<'_, Q, A>> {
        let mut waiting = self.waiting.lock();
        waiting.push((question, tell));
        // Not made in vain: it would send the others away.
        (waiting.len() == 1).then(|| Leader { rounds: self, has_begun: false })
    }
}

impl<Q, A> Leader<'_, Q, A> {
    async fn lead<F>(mut self, read: &impl Fn(Vec<Q>) -> F)
    where
        F: Future<Output = Result<Vec<A>, Error>>,
    {
        // Whoever is ready now asks before this task runs again.
        tokio::task::yield_now().await;
        let mut rest = std::mem::take(&mut *self.rounds.waiting.lock());
        self.has_begun = true;
        let mut rounds = Vec::with_capacity(1);
        while !rest.is_empty() {
            let more = rest.split_off(rest.len().min(QUESTIONS_MAX));
            rounds.push(answer(std::mem::replace(&mut rest, more), read));
        }
        join_all(rounds).await;
    }
}

impl<Q, A> Drop for Leader<'_, Q, A> {
    fn drop(&mut self) {
        if !self.has_begun {
            self.rounds.waiting.lock().clear();
        }
    }
}

async fn answer<Q, A, F>(round: Vec<(Q, Teller<A>)>, read: &impl Fn(Vec<Q>) -> F)
where
    F: Future<Output = Result<Vec<A>, Error>>,
{
    let (questions, tellers): (Vec<Q>, Vec<Teller<A>>) = round.into_iter().unzip();
    // Whoever has asked may have gone.
    match read(questions).await {
        Ok(answers) => tellers.into_iter().zip(answers).for_each(|(tell, answer)| drop(tell.send(Ok(answer)))),
        Err(error) => tellers.into_iter().for_each(|tell| drop(tell.send(Err(error.clone())))),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn who_asks_in_the_same_moment_shares_a_round() {
        let (rounds, reads) = (Rounds::default(), AtomicUsize::new(0));
        let read = |questions: Vec<usize>| {
            reads.fetch_add(1, Ordering::Relaxed);
            async move { Ok::<Vec<usize>, Error>(questions.iter().map(|question| question * 2).collect()) }
        };
        let answers = join_all((0..200).map(|question| rounds.ask(question, read))).await;
        assert!(answers.into_iter().enumerate().all(|(question, answer)| answer.unwrap() == question * 2));
        assert_eq!(reads.load(Ordering::Relaxed), 2, "as many rounds as their size asks for");
        assert_eq!(rounds.ask(7, read).await.unwrap(), 14, "and one alone has its own");
    }

    #[tokio::test]
    async fn when_the_first_gives_up_the_others_ask_again_and_errors_are_everybodys() {
        let rounds = Rounds::default();
        let read = |questions: Vec<usize>| async move {
            match questions.contains(&0) {
                true => Err(Error::Ended),
                false => Ok(questions),
            }
        };
        let mut first = Box::pin(rounds.ask(1, read));
        assert!(poll!(first.as_mut()).is_pending());
        let others = async {
            tokio::task::yield_now().await;
            drop(first);
        };
        let (two, three, ()) = tokio::join!(rounds.ask(2, read), rounds.ask(3, read), others);
        assert_eq!((two.unwrap(), three.unwrap()), (2, 3));
        let (zero, four) = tokio::join!(rounds.ask(0, read), rounds.ask(4, read));
        assert!(matches!((zero, four), (Err(Error::Ended), Err(Error::Ended))));
    }
}
