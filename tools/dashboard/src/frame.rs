//! The document around every page: navigation, search and the choice of a context and a namespace. It is served without the token.

use maud::{DOCTYPE, Html, html};

use crate::Settings;

/// A path, a label, and an icon as an SVG path in a box of 16 units.
type Entry = (&'static str, &'static str, &'static str);

const CLUSTER: &[Entry] = &[
    ("/", "Overview", "M2 2h5v7H2zM9 2h5v4H9zM9 8h5v6H9zM2 11h5v3H2z"),
    ("/r/nodes", "Nodes", "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.7h.1M4.5 11.2h.1"),
    ("/r/namespaces", "Namespaces", "M2 5V2h3M11 2h3v3M14 11v3h-3M5 14H2v-3M6 6h4v4H6z"),
    ("/r/events", "Events", "M1 8h3l2-5 4 10 2-5h3"),
];
const WORKLOADS: &[Entry] = &[
    ("/r/pods", "Pods", "M8 1.5l6 3v7l-6 3-6-3v-7zM2 4.5l6 3 6-3M8 7.5v7"),
    ("/r/deployments.apps", "Deployments", "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3"),
    ("/r/statefulsets.apps", "StatefulSets", "M2 3.5h1M2 8h1M2 12.5h1M6 3.5h8M6 8h8M6 12.5h8"),
    ("/r/daemonsets.apps", "DaemonSets", "M6 6h8v8H6zM10 3.5V2H2v8h1.5"),
    ("/r/jobs.batch", "Jobs", "M2 2h12v12H2zM5 8l2 2 4-4"),
    ("/r/cronjobs.batch", "CronJobs", "M8 2a6 6 0 1 0 .01 0M8 5v3l2 2"),
];
const RESOURCES: &[Entry] = &[
    ("/r/services", "Services", "M6 2h4v4H6zM8 6v8M3 14v-4h10v4"),
    ("/r/ingresses.networking.k8s.io", "Ingresses", "M1 8h9M7 5l3 3-3 3M10 2h4v12h-4"),
    ("/r/configmaps", "ConfigMaps", "M3 2h7l3 3v9H3zM6 8h4M6 11h4"),
    ("/r/secrets", "Secrets", "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2"),
    ("/r/persistentvolumeclaims", "Volume claims", "M2 9l2-6h8l2 6v4H2zM2 9h12M11 11h.1"),
    ("/kinds", "All kinds", "M2 2h4v4H2zM10 2h4v4h-4zM2 10h4v4H2zM12 10v4M10 12h4"),
];
const DEMO: Entry = ("/demo", "Demo", "M9 1L3 9h5l-1 6 6-8H8z");
const PLANE: [Entry; 2] = [
    ("/plane", "Control plane", "M2 4h12M2 12h12M2 8h12M5 2.5v3M11 6.5v3M7 10.5v3"),
    ("/federation", "Federation", "M8 2a6 6 0 1 0 .01 0M2 8h12M8 2c-3 3-3 9 0 12c3-3 3-9 0-12"),
];
const STORE: [Entry; 3] = [
    ("/store", "Store", "M3 4c0-3 10-3 10 0S3 7 3 4v8c0 3 10 3 10 0V4M3 8c0 3 10 3 10 0"),
    ("/keys", "Keys", "M5 8a3 3 0 1 0 .01 0M7.2 8.8L14 2M11.5 4.5l2 2"),
    ("/clients", "Clients", "M2 3h12M2 8h8M2 13h4"),
];

fn group(title: &str, entries: &[Entry]) -> Html {
    html! {
        p { (title) }
        @for (path, label, icon) in entries {
            a href=(path) { svg viewBox="0 0 16 16" aria-hidden="true" { path d=(icon) {} } (label) }
        }
    }
}

pub(crate) fn document(settings: &Settings) -> Html {
    let has_cluster = settings.cluster.is_some();
    let demo = settings.demo.as_ref().map(|_| DEMO);
    let system: Vec<_> = demo.into_iter().chain(STORE).chain(PLANE.into_iter().filter(|_| has_cluster)).collect();
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Fairlead" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/dashboard.css";
                script type="module" src="/dashboard.js" {}
            }
            body {
                button #skip { "Skip to the content" }
                nav #navigation aria-label="Pages" {
                    span.brand { img src="/icon.svg" alt=""; "Fairlead" }
                    @if has_cluster { (group("Cluster", CLUSTER)) (group("Workloads", WORKLOADS)) (group("Resources", RESOURCES)) }
                    (group("System", &system))
                }
                header #bar {
                    button #menu aria-controls="navigation" aria-expanded="false" { "Menu" }
                    @if has_cluster {
                        div #context {}
                        form #search action="/search" role="search" {
                            input type="search" name="q" placeholder="Search kinds and objects" aria-label="Search" autocomplete="off";
                        }
                        form #scope {}
                    }
                    span #connection role="status" {}
                    @if settings.read_only { span.pill.soft { "Read-only" } }
                    @else if has_cluster { a.button.primary href="/create" { "Create" } }
                }
                div #stale role="alert" {}
                div #login role="status" {}
                div #alert role="alert" {}
                div #missing role="status" {}
                main #main tabindex="-1" { noscript { "The dashboard needs JavaScript." } }
                div #toast role="status" {}
            }
        }
    }
}
