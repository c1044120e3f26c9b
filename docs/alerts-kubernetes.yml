# Prometheus alerting rules for Fairlead's Kubernetes components.
groups:
  - name: fairlead-kubernetes
    rules:
      - alert: FairleadWatchCacheStale
        expr: max by (job, instance) (fairlead_watch_cache_staleness_seconds) > 60
        labels: {severity: critical}
        annotations:
          summary: "A watch cache of {{ $labels.instance }} has not been current for {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadwatchcachestale
      - alert: FairleadInformerStale
        # A quiet watch of Events may get no bookmarks.
        expr: fairlead_informer_staleness_seconds{resource!="events"} > 300
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had no news of {{ $labels.resource }} for {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadinformerstale
