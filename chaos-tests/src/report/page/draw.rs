//! Shapes: a picture is [`WIDE`] units wide and is stretched to its place, so nothing in it is text; labels are HTML beside
//! it. Lines keep their width.

use std::fmt::Write;

use maud::{Html, html};

use crate::report::markup::seconds;
use crate::report::measure::BINS;
use crate::report::summary::Summary;

/// Units of a picture from the first moment to the last.
pub(super) const WIDE: f64 = 1_000.0;
/// The least width of a bar, so that a moment can be seen.
const BAR_MIN: f64 = 1.2;

/// Where a moment is.
pub(super) fn x(at: u64, end: u64) -> f64 {
    (at as f64 / end.max(1) as f64 * WIDE).min(WIDE)
}

/// Where a part of the time begins.
pub(super) fn bin_x(bin: usize) -> f64 {
    bin as f64 * WIDE / BINS as f64
}

/// Bars of one kind, as one path.
#[derive(Default)]
pub(super) struct Bars(String);

impl Bars {
    /// A bar from `from` to `to`, from `top` on down.
    pub(super) fn add(&mut self, from: f64, to: f64, top: f64, height: f64) {
        let width = (to - from).max(BAR_MIN);
        write!(self.0, "M{from:.1} {top:.1}h{width:.1}v{height:.1}h-{width:.1}z").expect("a string grows");
    }

    /// The path, with what is said of it; nothing where there are no bars.
    pub(super) fn path(&self, class: &str, title: &str) -> Html {
        html! { @if !self.0.is_empty() { path.(class) d=(self.0) { @if !title.is_empty() { title { (title) } } } } }
    }
}

/// Bars for runs of equal states; state 0 is nothing.
pub(super) fn runs(states: &[u8], state: u8, top: f64, height: f64) -> Bars {
    let mut bars = Bars::default();
    let mut from = 0;
    for run in states.chunk_by(u8::eq) {
        if run[0] == state {
            bars.add(bin_x(from), bin_x(from + run.len()), top, height);
        }
        from += run.len();
    }
    bars
}

/// A line through points, broken where there is none.
pub(super) fn line(class: &str, points: &[Option<(f64, f64)>]) -> Html {
    let (mut path, mut down) = (String::new(), false);
    for point in points {
        if let Some((x, y)) = point {
            let to = if down { 'L' } else { 'M' };
            // A lone point is drawn as well.
            let dab = if down { "" } else { "h.1" };
            write!(path, "{to}{x:.1} {y:.1}{dab}").expect("a string grows");
        }
        down = point.is_some();
    }
    html! { path.line.(class) d=(path) {} }
}

/// A row of a timeline: a label, and its lane.
pub(super) fn lane(label: &str, said: &str, height: u32, shapes: &[Html]) -> Html {
    html! { div.row {
        span.key { (label) }
        svg.lane.tall[height > 13] viewBox={ "0 0 1000 " (height) } preserveAspectRatio="none"
            role="img" aria-label=(said) {
            @for shape in shapes { (shape) }
        }
    } }
}

/// A sample of each class's colour, with what it stands for.
pub(super) fn keys(keys: &[(&str, &str)]) -> Html {
    html! { @for (class, meaning) in keys { i.(class) {} (meaning) } }
}

/// The times under pictures.
pub(super) fn axis(end: u64) -> Html {
    let ticks = (0..=4).map(|tick| format!("{:.1} s", end as f64 / 4e9 * f64::from(tick)));
    html! { div.axis aria-hidden="true" { span {} div { @for tick in ticks { span { (tick) } } } } }
}

/// Where guarantees were first broken, over a picture's whole height.
pub(super) fn marks(summary: &Summary, end: u64, height: f64) -> Html {
    html! { @for it in summary.broken() { @if let Some(at) = it.first_at() {
        path.mark d=(format!("M{:.1} 0V{height}", x(at, end))) {
            title { (it.id) " is first violated at " (seconds(at)) }
        }
    } } }
}
