# Prometheus alerting rules for the store. They assume one cluster per scrape job, with "fairlead" in the job's name.
groups:
  - name: fairlead-store
    rules:
      - alert: FairleadMemberDown
        expr: up{job=~".*fairlead.*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadmemberdown
      - alert: FairleadMajorityDown
        # A standby that is down must not count against a cluster that has a leader.
        expr: >-
          avg by (job) (up{job=~".*fairlead.*"}) <= 0.5
          unless on (job) etcd_server_has_leader{job=~".*fairlead.*"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Half or more of the members in {{ $labels.job }} cannot be scraped, and no other has a leader."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadmajoritydown
      - alert: FairleadNoTargets
        expr: absent(up{job=~".*fairlead.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus knows no member of the store, so no other alert can fire."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadnotargets
      - alert: FairleadWritesRefused
        expr: >-
          increase(fairlead_writes_refused_no_space_total{job=~".*fairlead.*"}[5m]) > 0
          or increase(fairlead_writes_refused_too_many_total{job=~".*fairlead.*"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because it is full or too many are waiting."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadwritesrefused
      - alert: FairleadNoLeader
        expr: etcd_server_has_leader{job=~".*fairlead.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader, and serves no writes or linearizable reads."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadnoleader
      - alert: FairleadFrequentLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job=~".*fairlead.*"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw more than three leader changes in 15 minutes."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadfrequentleaderchanges
      - alert: FairleadSlowFsync
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*fairlead.*"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of fsync on {{ $labels.instance }} is above 100 ms."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadslowfsync
      - alert: FairleadQuotaNearlyFull
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*fairlead.*"} / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of its quota."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadquotanearlyfull
      - alert: FairleadAlarm
        expr: etcd_debugging_server_alarms{job=~".*fairlead.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports a NOSPACE or CORRUPT alarm; writes are rejected."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadalarm
      - alert: FairleadMemberUnfit
        expr: etcd_server_healthcheck{job=~".*fairlead.*",name="fitness"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not fit to lead; its /readyz has the reason."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadmemberunfit
      - alert: FairleadLearnerBehind
        expr: >-
          (etcd_server_proposals_applied_total{job=~".*fairlead.*"} and etcd_server_is_learner == 1)
          < on (job) group_left () max by (job) (etcd_server_proposals_applied_total offset 1m)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The learner {{ $labels.instance }} lacks writes that are over a minute old; promoting it would lose them."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadlearnerbehind
      - alert: FairleadCertificateExpiring
        # Later than cert-manager renews a certificate of 90 days, and than a member renews a self-signed one.
        expr: 0 <= fairlead_certificate_expiration_timestamp_seconds - time() < 14 * 24 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadcertificateexpiring
      - alert: FairleadCertificateExpired
        expr: fairlead_certificate_expiration_timestamp_seconds < time()
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} has expired; new TLS connections fail."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadcertificateexpired
      - alert: FairleadBackupOverdue
        # Twice the default --backup-interval.
        expr: time() - fairlead_backup_last_success_timestamp_seconds > 24 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has written no backup for a day."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadbackupoverdue
      - alert: FairleadArchiveBehind
        expr: >-
          abs(time() - max by (job) (fairlead_archive_restorable_timestamp_seconds))
          > 120 + 2 * max by (job) (fairlead_archive_interval_seconds > 0)
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The newest point that the archive of {{ $labels.job }} can restore is {{ $value | humanizeDuration }} old."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadarchivebehind
      - alert: FairleadArchiveGap
        expr: fairlead_archive_gaps_total > 0 unless fairlead_archive_gaps_total == fairlead_archive_gaps_total offset 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found a gap in the archive; `snapshot ls` shows what can be restored."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadarchivegap
      - alert: FairleadArchiveUnusable
        expr: fairlead_archive_problems > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the archive's destination, or the newest point cannot be restored; `doctor` has the reason."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadarchiveunusable
      - alert: FairleadArchiveNeedsAttention
        expr: fairlead_archive_warnings > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports lost files, failed or held deletions, a wrong clock or differing flags of the archive; `doctor` says which."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadarchiveneedsattention
      - alert: FairleadArchiveFailing
        expr: increase(fairlead_archive_failures_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to archive backups or changes; its log has the reason."
          runbook_url: file:///usr/share/doc/fairlead/docs/runbooks/alerts.md#fairleadarchivefailing
