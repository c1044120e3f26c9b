//! Charts of a value over time, as SVG.

use std::time::Instant;

use maud::{Html, html};

use crate::ui::{self, Tone};

/// The length of a time axis in seconds: whole minutes back to `oldest`.
pub(crate) fn window(oldest: Instant) -> f64 {
    (oldest.elapsed().as_secs_f64() / 60.0).ceil().max(1.0) * 60.0
}

pub(crate) fn time_axis(window: f64) -> Html {
    html! { div.xs { span { (window / 60.0) " min ago" } span { "now" } } }
}

/// `samples` are in the order of time; `note` follows the latest value.
pub(crate) fn area(tone: Tone, samples: &[(Instant, f64)], format: fn(f64) -> String, note: &str) -> Html {
    let (Some(first), Some(last)) = (samples.first(), samples.last()) else {
        return html! { figure.chart { (ui::empty("Waiting for the first sample.")) } };
    };
    let window = window(first.0);
    let peak = samples.iter().map(|sample| sample.1).fold(0.0, f64::max);
    // A power of two, of units or of thousandths, gives round labels for bytes too.
    let unit = if peak > 0.0 && peak < 0.45 { 0.001 } else { 1.0 };
    let top = unit * (peak * 1.1 / unit).max(2.0).log2().ceil().exp2();
    let x = |at: Instant| 1000.0 * (1.0 - at.elapsed().as_secs_f64() / window);
    let points: String =
        samples.iter().map(|(at, value)| format!("{:.0} {:.1} ", x(*at), 100.0 - 100.0 * value / top)).collect();
    html! {
        figure.chart.(tone) {
            figcaption { strong { (format(last.1)) } " " span.soft { (note) } }
            div.ys { @for value in [top, top / 2.0] { span { (format(value)) } } span { "0" } }
            svg viewBox="0 0 1000 100" preserveAspectRatio="none" role="img" aria-label={ "Peak: " (format(peak)) } {
                path.grid d="M0 0H1000M0 50H1000M0 100H1000" {}
                path.fill d={ "M" (points) "H1000V100H" (x(first.0).round()) "Z" } {}
                path.line d={ "M" (points) "H1000" } {}
            }
            (time_axis(window))
        }
    }
}
