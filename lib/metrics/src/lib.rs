//! How a group of families is written down: one line for each, and one way to make and register it.

use std::sync::{Arc, OnceLock};

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{
    Counter, CounterVec, Gauge, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry,
};

/// A kind of family that can be made from its name.
pub trait Family: Collector + Clone + 'static {
    /// Makes it. Kinds without labels or buckets ignore those.
    ///
    /// # Errors
    /// When a name or the buckets are none.
    fn make(name: &str, help: &str, labels: &[&str], buckets: &[f64]) -> Result<Self, prometheus::Error>;
}

/// A family that has a metric for each value of its labels.
pub trait Labelled: Family {
    /// One of them.
    type One: Clone + std::fmt::Debug + Send + Sync;

    /// That of these values, in the order of the labels.
    fn one(&self, values: &[&str]) -> Self::One;
}

macro_rules! plain {
    ($($kind:ident)*) => {$(
        impl Family for $kind {
            fn make(name: &str, help: &str, _: &[&str], _: &[f64]) -> Result<Self, prometheus::Error> {
                $kind::new(name, help)
            }
        }
    )*};
}

macro_rules! labelled {
    ($($kind:ident of $one:ident)*) => {$(
        impl Labelled for $kind {
            type One = $one;

            fn one(&self, values: &[&str]) -> $one {
                self.with_label_values(values)
            }
        }
    )*};
}

plain!(Counter Gauge IntCounter IntGauge);
labelled!(IntCounterVec of IntCounter  IntGaugeVec of IntGauge  HistogramVec of Histogram);

impl Family for CounterVec {
    fn make(name: &str, help: &str, labels: &[&str], _: &[f64]) -> Result<Self, prometheus::Error> {
        CounterVec::new(Opts::new(name, help), labels)
    }
}

impl Family for IntCounterVec {
    fn make(name: &str, help: &str, labels: &[&str], _: &[f64]) -> Result<Self, prometheus::Error> {
        IntCounterVec::new(Opts::new(name, help), labels)
    }
}

impl Family for IntGaugeVec {
    fn make(name: &str, help: &str, labels: &[&str], _: &[f64]) -> Result<Self, prometheus::Error> {
        IntGaugeVec::new(Opts::new(name, help), labels)
    }
}

impl Family for Histogram {
    fn make(name: &str, help: &str, _: &[&str], buckets: &[f64]) -> Result<Self, prometheus::Error> {
        Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets.to_vec()))
    }
}

impl Family for HistogramVec {
    fn make(name: &str, help: &str, labels: &[&str], buckets: &[f64]) -> Result<Self, prometheus::Error> {
        HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets.to_vec()), labels)
    }
}

/// Values that a family of [`Words`] finds without a lock.
const WORDS_MAX: usize = 4;

/// Metrics by the value of their label.
type Found<One> = [OnceLock<(&'static str, One)>; WORDS_MAX];

/// A family whose one label has few values, all written in the code: each metric is looked up once, and counting takes no lock.
#[derive(Clone, Debug)]
pub struct Words<F: Labelled> {
    family: F,
    found: Arc<Found<F::One>>,
}

impl<F: Labelled> Words<F> {
    /// The metric of a value.
    pub fn of(&self, word: &'static str) -> F::One {
        let find = || (word, self.family.one(&[word]));
        let found = self.found.iter().map(|place| place.get_or_init(find)).find(|(each, _)| *each == word);
        found.map_or_else(|| self.family.one(&[word]), |(_, metric)| metric.clone())
    }
}

impl<F: Labelled> Collector for Words<F> {
    fn desc(&self) -> Vec<&Desc> {
        self.family.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.family.collect()
    }
}

impl<F: Labelled> Family for Words<F> {
    fn make(name: &str, help: &str, labels: &[&str], buckets: &[f64]) -> Result<Self, prometheus::Error> {
        Ok(Words { family: F::make(name, help, labels, buckets)?, found: Arc::default() })
    }
}

/// Makes a family and registers it.
///
/// # Errors
/// When the registry has it, or its name or buckets are invalid.
pub fn registered<F: Family>(
    registry: &Registry,
    name: &str,
    help: &str,
    labels: &[&str],
    buckets: &[f64],
) -> Result<F, prometheus::Error> {
    let family = F::make(name, help, labels, buckets)?;
    registry.register(Box::new(family.clone()))?;
    Ok(family)
}

/// `count` bucket bounds from `start`, each `factor` times the one before.
pub fn exponential(start: f64, factor: f64, count: usize) -> Vec<f64> {
    std::iter::successors(Some(start), |bound| Some(bound * factor)).take(count).collect()
}

/// A struct of families; each field's help is its documentation. The default is registered nowhere: what it counts nobody sees.
#[macro_export]
macro_rules! families {
    ($(#[$meta:meta])* $group:ident {
        $($field:ident: $kind:ty = $name:literal, $help:literal $(, labels $labels:expr)? $(, buckets $buckets:expr)?;)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Debug)]
        #[allow(unreachable_pub, reason = "some groups are for one room alone")]
        pub struct $group {
            $(#[doc = $help] pub $field: $kind,)*
        }

        #[allow(unreachable_pub, reason = "some groups are for one room alone")]
        impl $group {
            /// Makes and registers all.
            ///
            /// # Errors
            /// When the registry has one of them.
            pub fn register(registry: &prometheus::Registry) -> Result<$group, prometheus::Error> {
                Ok($group {
                    $($field: $crate::registered(
                        registry,
                        $name,
                        $help,
                        $crate::families!(@or $($labels)?),
                        $crate::families!(@or $($buckets)?),
                    )?,)*
                })
            }
        }

        impl Default for $group {
            fn default() -> $group {
                $group::register(&prometheus::Registry::new()).expect("an empty registry takes them")
            }
        }
    };
    (@or) => { &[] };
    (@or $given:expr) => { &$given[..] };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_counted_alike_whether_they_have_a_place_or_not() {
        let words: Words<IntCounterVec> = Words::make("a_total", "a", &["word"], &[]).unwrap();
        for word in ["a", "b", "c", "d", "e", "f", "a", "f"] {
            words.of(word).inc();
        }
        let counted = ["a", "b", "e", "f"].map(|word| words.family.with_label_values(&[word]).get());
        assert_eq!(counted, [2, 1, 1, 2]);
    }
}
