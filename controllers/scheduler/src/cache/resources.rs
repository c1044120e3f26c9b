//! Amounts of resources as integers: millicores for CPU, whole units for the rest.

use std::sync::Arc;

use fairlead_typed::Quantity;

/// Larger amounts are cut to this, so that a percentage of one cannot overflow.
const AMOUNT_MAX: i64 = 1 << 55;

/// What a pod requests, what a node offers, or a sum of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    cpu: i64,
    memory: i64,
    /// All other resources, without those at zero.
    others: Vec<(Arc<str>, i64)>,
}

impl Amounts {
    pub(crate) fn of<N: AsRef<str>>(quantities: impl IntoIterator<Item = (N, Quantity)>) -> Amounts {
        let mut amounts = Amounts::default();
        for (name, quantity) in quantities {
            let name = name.as_ref();
            let amount = if name == "cpu" { quantity.milli_value() } else { quantity.value() };
            amounts.change(name, amount.clamp(0, AMOUNT_MAX));
        }
        amounts
    }

    /// The amount of a resource; zero if there is none.
    pub fn get(&self, name: &str) -> i64 {
        match name {
            "cpu" => self.cpu,
            "memory" => self.memory,
            _ => self.others.iter().find(|(each, _)| **each == *name).map_or(0, |(_, amount)| *amount),
        }
    }

    /// The resources whose amount is not zero.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        let others = self.others.iter().map(|(name, amount)| (&**name, *amount));
        [("cpu", self.cpu), ("memory", self.memory)].into_iter().chain(others).filter(|(_, amount)| *amount != 0)
    }

    /// Adds `other` if `sign` is 1, and subtracts it if `sign` is -1.
    pub(crate) fn add(&mut self, other: &Amounts, sign: i32) {
        other.iter().for_each(|(name, amount)| self.change(name, amount * i64::from(sign)));
    }

    fn change(&mut self, name: &str, by: i64) {
        let amount = match name {
            "cpu" => &mut self.cpu,
            "memory" => &mut self.memory,
            _ => match self.others.iter_mut().find(|(each, _)| **each == *name) {
                Some((_, amount)) => amount,
                None => return self.others.extend((by != 0).then(|| (name.into(), by))),
            },
        };
        // Wrapping keeps an addition reversible.
        *amount = amount.wrapping_add(by);
        self.others.retain(|(_, amount)| *amount != 0);
    }
}
