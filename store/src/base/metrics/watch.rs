//! How long watch streams take to send their responses, including the wait for a slow client.

use fairlead_metrics::{exponential, families};
use prometheus::Histogram;

families! {
    /// `etcd_debugging_server_watch_send_loop_*`.
    Watch {
        watch_stream_duration_seconds: Histogram = "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
            "Seconds taken to build and send a watcher's response.", buckets exponential(0.001, 2.0, 14);
        watch_stream_duration_per_event_seconds: Histogram =
            "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
            "Seconds taken to build and send a watcher's response, per event.", buckets exponential(0.001, 2.0, 14);
        control_stream_duration_seconds: Histogram = "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
            "Seconds taken to send the response to a create or cancel request.", buckets exponential(0.001, 2.0, 14);
        progress_duration_seconds: Histogram = "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
            "Seconds taken to queue a stream's periodic progress notifications.", buckets exponential(0.001, 2.0, 14);
    }
}
