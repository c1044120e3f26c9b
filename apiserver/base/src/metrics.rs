//! Every family that is always there: name, help, labels and buckets, each in one place.
//!
//! Names, labels and buckets are upstream's; the words are ours.
//! Source: apiserver `pkg/endpoints/metrics`, `pkg/endpoints/filters/metrics.go`, `pkg/authentication/request/x509`, `pkg/audit`,
//! `pkg/admission/metrics`, `pkg/admission/plugin/policy/{validating,mutating}/metrics`, `pkg/storage/etcd3/metrics`,
//! `pkg/util/flowcontrol/metrics`, kube-aggregator `pkg/controllers/status/metrics`.

use fairlead_metrics::{Words, families};
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec};

/// Seconds of whole requests.
const REQUEST_SECONDS: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0,
    45.0, 60.0,
];
/// The same without the first two: what users feel.
const SLI_SECONDS: &[f64] = REQUEST_SECONDS.split_at(2).1;
/// Seconds until a watch has told all that there is.
const WATCH_LIST_SECONDS: &[f64] =
    &[0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 2.0, 4.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0];
/// Bytes of answers.
const RESPONSE_BYTES: &[f64] = &[1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// Bytes of a watch's events.
const EVENT_BYTES: &[f64] = &[1_024.0, 2_048.0, 4_096.0, 8_192.0, 16_384.0, 32_768.0, 65_536.0, 131_072.0];
/// Seconds of one filter.
const FILTER_SECONDS: &[f64] = &[0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 5.0, 10.0, 15.0, 30.0];
/// Seconds in and behind queues.
const FLOW_SECONDS: &[f64] = &[0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];
/// Seconds of authentication and authorization: from a millisecond on, doubled.
const ACCESS_SECONDS: &[f64] =
    &[0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096, 8.192, 16.384];
/// Seconds of reviewers in this process.
const REVIEW_SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5];
/// Seconds of webhooks.
const WEBHOOK_SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
/// Seconds of match conditions.
const CONDITION_SECONDS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.1, 0.2, 0.25];
/// Seconds of an expression of a policy.
const POLICY_SECONDS: &[f64] = &[0.0000005, 0.001, 0.01, 0.1, 1.0];
/// Seconds for which clients' certificates are still good: from half an hour to a year.
const CERTIFICATE_SECONDS: &[f64] = &[
    0.0,
    1_800.0,
    3_600.0,
    7_200.0,
    21_600.0,
    43_200.0,
    86_400.0,
    172_800.0,
    345_600.0,
    604_800.0,
    2_592_000.0,
    7_776_000.0,
    15_552_000.0,
    31_104_000.0,
];

/// Seconds of calls of a key management service: from 0.1 ms on, doubled.
const KMS_SECONDS: &[f64] = &[
    0.0001, 0.0002, 0.0004, 0.0008, 0.0016, 0.0032, 0.0064, 0.0128, 0.0256, 0.0512, 0.1024, 0.2048, 0.4096, 0.8192,
    1.6384, 3.2768, 6.5536, 13.1072, 26.2144, 52.4288,
];

/// Seconds for which a read waits for a watch cache.
const READ_WAIT_SECONDS: &[f64] = REQUEST_SECONDS.split_at(13).0;
/// Seconds that a watch cache takes to load.
const LOAD_SECONDS: &[f64] = &[0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 180.0, 600.0];
/// Seconds of an event's way to a watcher.
const DISPATCH_SECONDS: &[f64] = &[0.0001, 0.0005, 0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0];

const ABOUT: &[&str] = &["verb", "group", "version", "resource", "subresource", "scope", "component"];
const LEVEL: &[&str] = &["priority_level"];
const FLOW: &[&str] = &["priority_level", "flow_schema"];
const OPERATION: &[&str] = &["operation", "group", "resource"];
const RESOURCE: &[&str] = &["group", "resource"];
const VERSION: &[&str] = &["group", "version", "resource"];
const CONDITION: &[&str] = &["name", "kind", "type", "operation"];

families!(
    /// Requests, their answers and watches.
    Requests {
        total: IntCounterVec = "apiserver_request_total", "Requests, by verb, dry run, resource, scope and HTTP status.",
            labels &["verb", "dry_run", "group", "version", "resource", "subresource", "scope", "component", "code"];
        seconds: HistogramVec = "apiserver_request_duration_seconds", "Time from a request's arrival to the end of its response.",
            labels &["verb", "dry_run", "group", "version", "resource", "subresource", "scope", "component"],
            buckets REQUEST_SECONDS;
        sli_seconds: HistogramVec = "apiserver_request_sli_duration_seconds", "Request latency, excluding flow control queues and webhooks.",
            labels ABOUT, buckets SLI_SECONDS;
        response_bytes: HistogramVec = "apiserver_response_sizes", "Response sizes of get and list requests, in bytes.",
            labels ABOUT, buckets RESPONSE_BYTES;
        long_running: IntGaugeVec = "apiserver_longrunning_requests", "Open watches and streaming connections.", labels ABOUT;
        in_flight: Words<IntGaugeVec> = "apiserver_current_inflight_requests", "Requests in flight, excluding long-running ones.",
            labels &["request_kind"];
        in_queue: Words<IntGaugeVec> = "apiserver_current_inqueue_requests", "Requests queued by flow control.",
            labels &["request_kind"];
        terminations: IntCounterVec = "apiserver_request_terminations_total", "Requests terminated by a timeout or by flow control.",
            labels &["verb", "group", "version", "resource", "subresource", "scope", "component", "code"];
        aborts: IntCounterVec = "apiserver_request_aborts_total", "Requests whose response was aborted.",
            labels &["verb", "group", "version", "resource", "subresource", "scope"];
        deprecated: IntGaugeVec = "apiserver_requested_deprecated_apis", "1 for each deprecated API that has been requested.",
            labels &["group", "version", "resource", "subresource", "removed_release"];
        watch_events: IntCounterVec = "apiserver_watch_events_total", "Events sent to watchers.", labels VERSION;
        watch_event_bytes: HistogramVec = "apiserver_watch_events_sizes", "Sizes of watch events, in bytes.",
            labels VERSION, buckets EVENT_BYTES;
        watch_list_seconds: HistogramVec = "apiserver_watch_list_duration_seconds", "Time until a watch has sent its initial events.",
            labels &["group", "version", "resource", "scope"], buckets WATCH_LIST_SECONDS;
        filter_seconds: Words<HistogramVec> = "apiserver_request_filter_duration_seconds", "Time spent in each request filter.",
            labels &["filter"], buckets FILTER_SECONDS;
        tls_handshake_errors: IntCounter = "apiserver_tls_handshake_errors_total",
            "Connections whose TLS handshake failed.";
    }
);

families!(
    /// Who asks, and whether it may.
    Access {
        users: IntCounterVec = "authenticated_user_requests", "Authenticated requests, by category of user name.", labels &["username"];
        authentications: Words<IntCounterVec> = "authentication_attempts", "Authentications, by result.", labels &["result"];
        authentication_seconds: Words<HistogramVec> = "authentication_duration_seconds", "Authentication latency, by result.",
            labels &["result"], buckets ACCESS_SECONDS;
        authorizations: Words<IntCounterVec> = "authorization_attempts_total", "Authorizations, by result.", labels &["result"];
        authorization_seconds: Words<HistogramVec> = "authorization_duration_seconds", "Authorization latency, by result.",
            labels &["result"], buckets ACCESS_SECONDS;
        certificate_seconds: Histogram = "apiserver_client_certificate_expiration_seconds",
            "Remaining lifetime of client certificates at verification.", buckets CERTIFICATE_SECONDS;
        old_key_uses: IntGaugeVec = "fairlead_apiserver_old_token_last_use_seconds",
            "Unix time of the last use of a ServiceAccount token whose key does not sign here; the latest 1,000 holders.",
            labels &["key", "namespace", "account", "pod"];
    }
);

families!(
    /// The audit log.
    Audit {
        events: IntCounter = "apiserver_audit_event_total", "Audit events handed to the backend.";
        errors: IntCounterVec = "apiserver_audit_error_total", "Audit events that were lost.", labels &["plugin"];
        levels: Words<IntCounterVec> = "apiserver_audit_level_total", "Requests, by audit level.", labels &["level"];
        rejected_requests: IntCounter = "apiserver_audit_requests_rejected_total",
            "Requests rejected because their audit event could not be written.";
    }
);

families!(
    /// Reviews of writes.
    Admission {
        step_seconds: HistogramVec = "apiserver_admission_step_admission_duration_seconds", "Latency of an admission step, across all plugins.",
            labels &["type", "operation", "rejected"], buckets REVIEW_SECONDS;
        plugin_seconds: HistogramVec = "apiserver_admission_controller_admission_duration_seconds", "Latency of each admission plugin.",
            labels &["name", "type", "operation", "rejected"], buckets REVIEW_SECONDS;
        webhook_seconds: HistogramVec = "apiserver_admission_webhook_admission_duration_seconds", "Latency of each admission webhook.",
            labels &["name", "type", "operation", "rejected"], buckets WEBHOOK_SECONDS;
        webhook_requests: IntCounterVec = "apiserver_admission_webhook_request_total", "Calls to admission webhooks, by result.",
            labels &["name", "type", "operation", "code", "rejected"];
        webhook_rejections: IntCounterVec = "apiserver_admission_webhook_rejection_count",
            "Requests rejected by an admission webhook, or because calling it failed.",
            labels &["name", "type", "operation", "error_type", "rejection_code"];
        webhook_fail_open: IntCounterVec = "apiserver_admission_webhook_fail_open_count",
            "Requests admitted although calling an admission webhook failed.", labels &["name", "type"];
        condition_seconds: HistogramVec = "apiserver_admission_match_condition_evaluation_seconds", "Evaluation time of admission match conditions.",
            labels CONDITION, buckets CONDITION_SECONDS;
        condition_errors: IntCounterVec = "apiserver_admission_match_condition_evaluation_errors_total",
            "Errors in evaluating admission match conditions.", labels CONDITION;
        condition_exclusions: IntCounterVec = "apiserver_admission_match_condition_exclusions_total",
            "Requests that a match condition excluded from an admission webhook.", labels CONDITION;
        validations: IntCounterVec = "apiserver_validating_admission_policy_check_total",
            "Failed ValidatingAdmissionPolicy checks, by enforcement action.",
            labels &["policy", "policy_binding", "error_type", "enforcement_action"];
        validation_seconds: HistogramVec = "apiserver_validating_admission_policy_check_duration_seconds", "Evaluation time of failed ValidatingAdmissionPolicy checks.",
            labels &["policy", "policy_binding", "error_type", "enforcement_action"], buckets POLICY_SECONDS;
        mutations: IntCounterVec = "apiserver_mutating_admission_policy_check_total", "MutatingAdmissionPolicy evaluations.",
            labels &["policy", "policy_binding", "error_type"];
        mutation_seconds: HistogramVec = "apiserver_mutating_admission_policy_check_duration_seconds", "Evaluation time of MutatingAdmissionPolicies.",
            labels &["policy", "policy_binding", "error_type"], buckets POLICY_SECONDS;
    }
);

families!(
    /// Requests to the store.
    Storage {
        seconds: HistogramVec = "etcd_request_duration_seconds", "Latency of requests to the store.",
            labels OPERATION, buckets REQUEST_SECONDS;
        total: IntCounterVec = "etcd_requests_total", "Requests to the store.", labels OPERATION;
        errors: IntCounterVec = "etcd_request_errors_total", "Requests to the store that failed.", labels OPERATION;
        events: IntCounterVec = "apiserver_storage_events_received_total", "Watch events received from the store.", labels RESOURCE;
        progress: IntGaugeVec = "etcd_bookmark_counts", "Progress notifications received from the store.", labels RESOURCE;
    }
);

families!(
    /// Lists, decoding and the timing of watch caches, as in Kubernetes 1.37.
    #[non_exhaustive]
    Reads {
        lists: IntCounterVec = "apiserver_storage_list_total", "Lists, by whether the store or a watch cache served them.",
            labels &["group", "resource", "storage", "index"];
        fetched: IntCounterVec = "apiserver_storage_list_fetched_objects_total", "Objects read for lists.",
            labels &["group", "resource", "storage", "index"];
        evaluated: IntCounterVec = "apiserver_storage_list_evaluated_objects_total",
            "Objects from the store that were tested against a list's selectors.", labels &["group", "resource", "storage"];
        returned: IntCounterVec = "apiserver_storage_list_returned_objects_total", "Objects returned by lists.",
            labels &["group", "resource", "storage"];
        decode_errors: IntCounterVec = "apiserver_storage_decode_errors_total", "Failures to decode a stored object.", labels RESOURCE;
        read_wait_seconds: HistogramVec = "apiserver_watch_cache_read_wait_seconds",
            "Time that reads waited for a watch cache to reach a revision.", labels RESOURCE, buckets READ_WAIT_SECONDS;
        load_seconds: HistogramVec = "apiserver_watch_cache_initialization_duration_seconds",
            "Time that a watch cache took to load.", labels RESOURCE, buckets LOAD_SECONDS;
        load_errors: IntCounterVec = "apiserver_watch_cache_initialization_errors_total",
            "Failed attempts to load a watch cache.", labels RESOURCE;
        dispatch_seconds: HistogramVec = "apiserver_watch_events_dispatch_duration_seconds",
            "Time from an event's arrival from the store until a watcher takes it, in total and by stage.",
            labels &["group", "resource", "stage"], buckets DISPATCH_SECONDS;
    }
);

families!(
    /// Key management services.
    Keys {
        seconds: HistogramVec = "apiserver_envelope_encryption_kms_operations_latency_seconds",
            "Latency of calls to KMS providers.",
            labels &["provider_name", "method_name", "grpc_status_code"], buckets KMS_SECONDS;
        invalid_ids: IntCounterVec = "apiserver_envelope_encryption_invalid_key_id_from_status_total",
            "Invalid key IDs returned by KMS providers.", labels &["provider_name", "error"];
    }
);

families!(
    /// Other servers behind this one.
    Aggregation {
        unavailable: IntCounterVec = "aggregator_unavailable_apiservice_total", "Times that an APIService became unavailable.",
            labels &["name", "reason"];
    }
);

families!(
    /// Priority and fairness.
    Flow {
        rejected: IntCounterVec = "apiserver_flowcontrol_rejected_requests_total", "Requests rejected by flow control, by reason.",
            labels &["priority_level", "flow_schema", "reason"];
        dispatched: IntCounterVec = "apiserver_flowcontrol_dispatched_requests_total", "Requests dispatched by flow control.", labels FLOW;
        in_queue: IntGaugeVec = "apiserver_flowcontrol_current_inqueue_requests", "Requests in flow control queues.", labels FLOW;
        in_queue_seats: IntGaugeVec = "apiserver_flowcontrol_current_inqueue_seats", "Seats needed by queued requests.", labels FLOW;
        executing: IntGaugeVec = "apiserver_flowcontrol_current_executing_requests", "Requests that are executing.", labels FLOW;
        executing_seats: IntGaugeVec = "apiserver_flowcontrol_current_executing_seats", "Seats in use.", labels FLOW;
        wait_seconds: HistogramVec = "apiserver_flowcontrol_request_wait_duration_seconds", "Time that requests spent in flow control queues.",
            labels &["priority_level", "flow_schema", "execute"], buckets FLOW_SECONDS;
        execution_seconds: HistogramVec = "apiserver_flowcontrol_request_execution_seconds", "Execution time of requests, after dispatch.",
            labels &["priority_level", "flow_schema", "type"], buckets FLOW_SECONDS;
        estimated_seats: HistogramVec = "apiserver_flowcontrol_work_estimated_seats", "Estimated seats per request.",
            labels FLOW, buckets &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 100.0];
        nominal_seats: IntGaugeVec = "apiserver_flowcontrol_nominal_limit_seats", "Nominal seat limit of a priority level.", labels LEVEL;
        lower_seats: IntGaugeVec = "apiserver_flowcontrol_lower_limit_seats", "Seat limit of a priority level after lending all that it may.", labels LEVEL;
        upper_seats: IntGaugeVec = "apiserver_flowcontrol_upper_limit_seats", "Seat limit of a priority level after borrowing all that it may.", labels LEVEL;
        current_seats: IntGaugeVec = "apiserver_flowcontrol_current_limit_seats", "Current seat limit of a priority level.", labels LEVEL;
        demand_highest: IntGaugeVec = "apiserver_flowcontrol_demand_seats_high_watermark",
            "Peak seat demand in the last adjustment period.", labels LEVEL;
        demand_smoothed: IntGaugeVec = "apiserver_flowcontrol_demand_seats_smoothed", "Smoothed seat demand of a priority level.",
            labels LEVEL;
    }
);

families!(
    /// What is looked up when somebody scrapes: the caches, other servers, and the store's size.
    Found {
        objects_by_name: IntGaugeVec = "apiserver_storage_objects", "Stored objects, by resource; -1 if counting failed.",
            labels &["resource"];
        objects: IntGaugeVec = "apiserver_resource_objects", "Stored objects, by group and resource.", labels RESOURCE;
        object_bytes: IntGaugeVec = "apiserver_resource_size_estimate_bytes", "Estimated size of a resource's stored objects, in bytes.", labels RESOURCE;
        revision: IntGaugeVec = "apiserver_watch_cache_resource_version", "Current resource version of a watch cache.", labels RESOURCE;
        capacity: IntGaugeVec = "watch_cache_capacity", "Capacity of a watch cache's event history.", labels RESOURCE;
        fills: IntCounterVec = "apiserver_watch_cache_initializations_total", "Times that a watch cache was initialized from the store.",
            labels RESOURCE;
        received: IntCounterVec = "apiserver_watch_cache_events_received_total", "Events received by a watch cache.",
            labels RESOURCE;
        dispatched: IntCounterVec = "apiserver_watch_cache_events_dispatched_total", "Events dispatched by a watch cache.",
            labels RESOURCE;
        initial: IntCounterVec = "apiserver_init_events_total", "Initial events sent to new watchers.", labels RESOURCE;
        closed: IntCounterVec = "apiserver_terminated_watchers_total", "Watchers closed because they were slow.", labels RESOURCE;
        lists: IntCounterVec = "apiserver_cache_list_total", "List requests served from a watch cache.",
            labels &["group", "resource", "index"];
        examined: IntCounterVec = "apiserver_cache_list_fetched_objects_total", "Objects read from a watch cache for list requests.",
            labels &["group", "resource", "index"];
        returned: IntCounterVec = "apiserver_cache_list_returned_objects_total", "Objects returned by list requests served from a watch cache.", labels RESOURCE;
        consistent: IntCounterVec = "apiserver_watch_cache_consistent_read_total",
            "Consistent lists, by whether the watch cache served them or fell back to the store.",
            labels &["group", "resource", "success", "fallback"];
        unavailable: IntGaugeVec = "aggregator_unavailable_apiservice", "1 for each unavailable APIService.", labels &["name"];
        store_bytes: IntGaugeVec = "apiserver_storage_size_bytes", "Bytes of the store's database.",
            labels &["storage_cluster_id"];
    }
);
