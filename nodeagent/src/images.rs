//! Removes unused images when their file system fills up, or when they reach the maximum age.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::{Error, Labels, Runtime, v1};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::eviction::thresholds::Level;

pub(crate) const INTERVAL: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug)]
pub(crate) struct ImagePolicy {
    pub(crate) high_percent: u64,
    pub(crate) low_percent: u64,
    pub(crate) minimum_age: Duration,
    /// Zero for none.
    pub(crate) maximum_age: Duration,
}

impl ImagePolicy {
    /// The bytes to free to get from the high threshold to the low one. A high threshold of 100 turns that off.
    pub(crate) fn excess(&self, level: Level) -> u64 {
        let (capacity, available) = (u128::from(level.capacity), u128::from(level.available.min(level.capacity)));
        if capacity == 0 || self.high_percent >= 100 || 100 - available * 100 / capacity < self.high_percent.into() {
            return 0;
        }
        let wanted = capacity * u128::from(100 - self.low_percent) / 100;
        u64::try_from(wanted.saturating_sub(available)).unwrap_or(u64::MAX)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Age {
    last_used: Option<Instant>,
    first_seen: Instant,
}

/// When each image was first seen and last used, by ID.
#[derive(Debug, Default)]
struct Ages(BTreeMap<String, Age>);

impl Ages {
    /// Returns the images that may be removed, least recently used first.
    fn update<'a>(
        &mut self,
        images: &'a [v1::Image],
        used: &BTreeSet<&str>,
        now: Instant,
    ) -> Vec<(Age, &'a v1::Image)> {
        let mut previous = std::mem::take(&mut self.0);
        let mut unused = Vec::new();
        for image in images {
            let mut age = previous.remove(&image.id).unwrap_or(Age { last_used: None, first_seen: now });
            let mut names = std::iter::once(&image.id).chain(&image.repo_tags).chain(&image.repo_digests);
            if names.any(|name| used.contains(name.as_str())) {
                age.last_used = Some(now);
            } else if !image.pinned {
                unused.push((age, image));
            }
            self.0.insert(image.id.clone(), age);
        }
        unused.sort_by_key(|(age, _)| *age);
        unused
    }
}

impl Age {
    fn is_due(self, policy: &ImagePolicy, needs_space: bool, now: Instant) -> bool {
        let idle = now - self.last_used.unwrap_or(self.first_seen);
        (!policy.maximum_age.is_zero() && idle > policy.maximum_age)
            || (needs_space && now - self.first_seen >= policy.minimum_age)
    }
}

#[derive(Debug)]
pub(crate) struct ImageCollector {
    pub(crate) policy: ImagePolicy,
    runtime: Arc<dyn Runtime>,
    ages: Mutex<Ages>,
}

impl ImageCollector {
    pub(crate) fn new(policy: ImagePolicy, runtime: Arc<dyn Runtime>) -> ImageCollector {
        ImageCollector { policy, runtime, ages: Mutex::default() }
    }

    /// Removes the images past the maximum age, and others until `wanted` bytes are freed. Returns the bytes freed.
    pub(crate) async fn collect(&self, wanted: u64) -> Result<u64, Error> {
        let mut ages = self.ages.lock().await;
        let images = self.runtime.list_images().await?;
        let containers = self.runtime.list_containers(&Labels::new()).await?;
        let used: BTreeSet<&str> = containers.iter().flat_map(image_names).collect();
        let (now, mut freed) = (Instant::now(), 0u64);
        for (age, image) in ages.update(&images, &used, now) {
            if !age.is_due(&self.policy, freed < wanted, now) {
                continue;
            }
            match self.runtime.remove_image(&image.id).await {
                Ok(()) => {
                    tracing::info!(image = image.id, bytes = image.size, "removed an unused image");
                    ages.0.remove(&image.id);
                    freed = freed.saturating_add(image.size);
                }
                Err(error) => tracing::warn!(image = image.id, %error, "cannot remove an unused image"),
            }
        }
        Ok(freed)
    }
}

fn image_names(container: &v1::Container) -> impl Iterator<Item = &str> {
    let volumes =
        container.annotations.get(fairlead_cri::annotation::VOLUME_IMAGES).into_iter().flat_map(|ids| ids.split(' '));
    [&*container.image_id, &container.image_ref, container.image.as_ref().map_or("", |spec| spec.image.as_str())]
        .into_iter()
        .chain(volumes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const POLICY: ImagePolicy =
        ImagePolicy { high_percent: 85, low_percent: 80, minimum_age: MINUTE, maximum_age: Duration::from_secs(600) };

    #[test]
    fn space_is_freed_from_the_high_threshold_down_to_the_low_one() {
        for (available, capacity, expected) in [(160, 1000, 0), (150, 1000, 50), (0, 1000, 200), (0, 0, 0), (9, 1, 0)] {
            assert_eq!(POLICY.excess(Level { available, capacity }), expected, "{available} of {capacity}");
        }
        assert_eq!(ImagePolicy { high_percent: 100, ..POLICY }.excess(Level { available: 0, capacity: 10 }), 0);
    }

    #[test]
    fn used_and_pinned_images_stay_and_the_least_recently_used_goes_first() {
        let image = |id: &str| v1::Image {
            id: id.to_owned(),
            repo_tags: vec![format!("{id}:1")],
            pinned: id == "pinned",
            ..Default::default()
        };
        let images = ["recent", "running", "pinned", "never"].map(image);
        let (mut ages, start) = (Ages::default(), Instant::now());
        ages.update(&images, &["recent"].into(), start);
        let unused = ages.update(&images, &["running:1"].into(), start + MINUTE);
        assert_eq!(unused.iter().map(|(_, image)| image.id.as_str()).collect::<Vec<_>>(), ["never", "recent"]);
    }

    #[test]
    fn the_minimum_age_protects_and_the_maximum_age_expires() {
        let start = Instant::now();
        for (last_used, needs_space, minutes, expected) in
            [(None, true, 0, false), (None, true, 1, true), (None, false, 11, true), (Some(5), false, 11, false)]
        {
            let age = Age { first_seen: start, last_used: last_used.map(|minutes: u32| start + MINUTE * minutes) };
            assert_eq!(age.is_due(&POLICY, needs_space, start + MINUTE * minutes), expected, "{last_used:?} {minutes}");
        }
    }
}
