# Alerting rules for raycons. Name this file under `rule_files` in prometheus.yml, or
# copy `groups` into the `spec` of a PrometheusRule. Fit the thresholds to your work.
groups:
  - name: raycons-work
    rules:
      - alert: RayconsItemsFailed
        expr: max by (cluster, queue) (ray_raycons_queue_failed_items) > 0
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} of {{ $labels.cluster }} has {{ $value }} failed items"
      - alert: RayconsQueueWithoutWorker
        expr: max by (cluster, queue) (ray_raycons_queue_idle_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: "Nobody takes the items of queue {{ $labels.queue }} of {{ $labels.cluster }}"
      - alert: RayconsItemsOld
        expr: max by (cluster, queue) (ray_raycons_queue_oldest_seconds) > 3600
        labels: {severity: warning}
        annotations:
          summary: "An item of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}"
      - alert: RayconsUnitsFailed
        expr: max by (cluster, batch) (ray_raycons_batch_failed_units) > 0
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.batch }} of {{ $labels.cluster }} has {{ $value }} failed units"
      - alert: RayconsBatchBlocked
        expr: max by (cluster, batch) (ray_raycons_batch_blocked) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No unit of job {{ $labels.batch }} of {{ $labels.cluster }} can run"
      - alert: RayconsBatchStalled
        expr: >-
          max by (cluster, batch) (ray_raycons_batch_left_units) > 0
          and max by (cluster, batch) (changes(ray_raycons_batch_left_units[5m])) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No unit of job {{ $labels.batch }} of {{ $labels.cluster }} has finished for an hour"

  - name: raycons-members
    rules:
      - alert: RayconsArchiveLagging
        expr: min by (cluster) (ray_raycons_archive_lag_s) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The archive of {{ $labels.cluster }} is {{ $value | humanizeDuration }} behind"
      - alert: RayconsReplicaMissing
        expr: >-
          count by (cluster) (max by (cluster, replica) (ray_raycons_applied offset 15m))
          > count by (cluster) (max by (cluster, replica) (ray_raycons_applied))
          or count by (cluster) (max by (cluster, replica) (ray_raycons_applied offset 15m))
          unless count by (cluster) (ray_raycons_applied)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Fewer replicas of {{ $labels.cluster }} serve than 15 minutes ago"
      - alert: RayconsFrequentElections
        expr: sum by (cluster) (increase(ray_raycons_elections_total[10m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} keeps losing its leaders"
      - alert: RayconsSlowDisk
        expr: >-
          histogram_quantile(0.5, sum by (cluster, replica, le) (rate(ray_raycons_sync_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of replica {{ $labels.replica }} of {{ $labels.cluster }} is slow"
      - alert: RayconsSlowCommits
        expr: >-
          histogram_quantile(0.5, sum by (cluster, le) (rate(ray_raycons_commit_seconds_bucket[5m]))) > 0.1
          unless histogram_quantile(0.5, sum by (cluster, le) (rate(ray_raycons_sync_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} commits slowly, although its disks are fast"
      - alert: RayconsReplicaBehind
        expr: >-
          max by (cluster, replica) (ray_raycons_applied)
          < on (cluster) group_left () max by (cluster) (ray_raycons_applied offset 1m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.cluster }} is more than a minute behind"
      - alert: RayconsOverloaded
        expr: max by (cluster) (ray_raycons_pending_commands) > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients send more than cluster {{ $labels.cluster }} can do"
      - alert: RayconsStoreGrowing
        expr: >-
          max by (cluster) (ray_raycons_store_bytes) > 10e9
          and max by (cluster) (ray_raycons_store_bytes) > 1.5 * max by (cluster) (ray_raycons_store_bytes offset 1d)
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "The store of {{ $labels.cluster }} has grown by half in a day"
      - alert: RayconsRepeatedSnapshots
        expr: sum by (cluster) (increase(ray_raycons_snapshots_sent_total[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: "A follower of {{ $labels.cluster }} keeps falling behind the log"
      - alert: RayconsPeerUnreachable
        expr: sum by (cluster, replica) (delta(ray_raycons_transport_dropped_unreachable[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.cluster }} cannot reach a peer"
      - alert: RayconsStrangersConnect
        expr: >-
          sum by (cluster) (delta(ray_raycons_transport_rejected_secret[10m])) > 0
          or sum by (cluster) (delta(ray_raycons_transport_rejected_stranger[10m])) > 0
        labels: {severity: info}
        annotations:
          summary: "Programs that do not belong to {{ $labels.cluster }} connect to its ports"
      - alert: RayconsIncompatibleRelease
        expr: sum by (cluster) (delta(ray_raycons_transport_rejected_version[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A program with an incompatible release connects to {{ $labels.cluster }}"
