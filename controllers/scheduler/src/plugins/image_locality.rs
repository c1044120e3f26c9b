//! Prefers nodes that have the pod's images. An image counts by its size and by the share of nodes that have it, so that one
//! node with a rare image does not attract every replica.

use crate::plugin::{NodeInfo, PendingPod, Plugin, Point, PreScore, SCORE_MAX, Snapshot, scorer};

/// Less than this in total scores 0.
const BYTES_MIN: i64 = 23 << 20;

/// This much for each image scores the maximum.
const BYTES_PER_IMAGE_MAX: i64 = 1000 << 20;

pub(super) struct ImageLocality;

impl Plugin for ImageLocality {
    fn points(&self) -> &[Point] {
        &[Point::Score]
    }

    fn pre_score<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot, _: &[&NodeInfo]) -> PreScore<'a> {
        let (names, nodes) = (&pod.info.shape.images, snapshot.node_count() as f64);
        let present = names.iter().filter_map(|name| snapshot.images.get(name));
        let present: Vec<_> = present
            .map(|image| (&image.slots, (image.bytes as f64 * image.slots.len() as f64 / nodes) as i64))
            .collect();
        if present.is_empty() {
            return None;
        }
        let most = BYTES_PER_IMAGE_MAX * names.len() as i64;
        let score = move |node: &NodeInfo| {
            let here = present.iter().filter(|(slots, _)| slots.contains(&(node.slot as u32)));
            let bytes = here.fold(0_i64, |sum, (_, bytes)| sum.saturating_add(*bytes));
            SCORE_MAX * (bytes.clamp(BYTES_MIN, most) - BYTES_MIN) / (most - BYTES_MIN)
        };
        scorer(score, |_| {})
    }
}
