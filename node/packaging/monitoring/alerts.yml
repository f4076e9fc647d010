# Prometheus alert rules for Starling: see docs/reference/monitoring.md. They expect the job `starling`, scraped with
# `honor_labels: true`. Critical alerts should page. `promtool test rules alerts_test.yml` tests them.
groups:
  - name: starling-recorded
    rules:
      - record: job_service:starling_hit_ratio:rate5m
        expr: >-
          sum by (job, service) (rate(starling_service_requests_total{outcome=~"hit|stale"}[5m]))
          / (sum by (job, service) (rate(starling_service_requests_total{outcome!="answered"}[5m])) > 0)

  - name: starling-nodes
    rules:
      - alert: StarlingNodeGone
        expr: up{job="starling"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The node at {{ $labels.instance }} does not answer.
          runbook: >-
            Run `systemctl status starling` and `journalctl -u starling` on the machine. The other nodes of the PoP have taken
            over its objects. If the machine will not return, run `starling peers remove NAME` on another node, so that the
            region's quorum no longer includes it.
      - alert: StarlingMemoryNearLimit
        expr: process_resident_memory_bytes / on (job, instance) starling_memory_limit_bytes > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
          runbook: >-
            The kernel may kill the node at any time. Lower `store.memory_bytes_max` and restart the node, or raise the limit
            of the container or the service (`MemoryMax=`).
      - alert: StarlingOpenFilesNearLimit
        expr: process_open_fds / process_max_fds > 0.9 and on (job, instance) starling_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its files open."
          runbook: >-
            At the limit the node refuses new clients. Raise `LimitNOFILE=` of the service, or use the access log to find the
            clients that hold the connections.
      - alert: StarlingDiskFailing
        expr: >-
          starling_disk_stalled == 1 or starling_index_failing == 1
          or increase(starling_disk_write_errors_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} does not answer, or refuses writes.
          runbook: >-
            Check `starling status` and `dmesg`. The node serves from memory and from the origins, and recovers when the disk
            accepts writes again. If the disk is full, free some space. If it is broken, stop the node and replace it.
      - alert: StarlingVolumeDown
        expr: starling_volume_state{state=~"missing|failed|stalled|full"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The cache volume {{ $labels.volume }} of {{ $labels.instance }} is {{ $labels.state }}.
          runbook: >-
            `starling status` names the cause. The node uses its other disks, and takes this one back once it works.

  - name: starling-purges
    rules:
      - alert: StarlingRegionWithoutLeader
        expr: >-
          sum by (job, region) (
            starling_region_leader * on (job, instance) group_left (region) starling_node_info
          ) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Region {{ $labels.region }} has no leader.
          runbook: >-
            The region serves cached content but cannot commit purges. An election needs a majority of the voters. `starling
            status` lists them, and `starling peers` shows which are dead. Start those, or remove machines that will not
            return with `starling peers remove NAME`.
      - alert: StarlingPurgeIncomplete
        expr: >-
          starling_purge_log_index
          < on (job, region) group_left ()
          max by (job, region) (starling_purge_log_index offset 1m)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks purges of region {{ $labels.region }}: it has {{ $value }} entries."
          runbook: >-
            It may serve content that was purged elsewhere. `starling receipts` lists the purges that wait for it. Look at
            its log and at its connections to other nodes (`starling peers`). If it stays behind, drain it with
            `starling drain --wait`, or stop it: a purge does not wait for a node that is dead.
      - alert: StarlingPurgesFailing
        expr: sum by (job, instance) (increase(starling_proposals_total{outcome=~"failed|unknown"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Purges sent to {{ $labels.instance }} failed, or their outcome is unknown.
          runbook: >-
            The caller got an error and can retry, because a repeated purge is harmless. `starling status` shows whether the
            region has a leader.
      - alert: StarlingPurgesNotForwarded
        expr: max by (job, cdn) (starling_purge_forward_failing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Purges do not reach the CDN {{ $labels.cdn }}, or it has rejected one within the last hour.
          runbook: >-
            That CDN may serve old content. `starling status` shows its response. Purges that wait are sent once its
            credentials and their scopes are right. A rejected purge must be repeated there in a form that it takes.
      - alert: StarlingNotFenced
        expr: starling_fence_remaining_seconds == 0 or starling_caught_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot confirm that it has every purge."
          runbook: >-
            The node revalidates hits of services with `freshness = "strict"`, or all hits if it has just joined, so origins
            get more requests. It cannot reach a majority of some region's voters. `starling peers` shows which nodes it sees.
      - alert: StarlingMeshDegraded
        expr: max by (job, kind) (starling_mesh_problems{kind=~"NodeLagging|PopSilent|RegionSlow"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Nodes report the problem {{ $labels.kind }}.
          runbook: >-
            The mesh works around a node that lags, a PoP whose reports do not arrive, or a region that commits slowly.
            `starling doctor` names it. Check its disks, and the UDP ports of the mesh.

  - name: starling-services
    rules:
      - alert: StarlingHitRatioDropped
        expr: >-
          avg_over_time(job_service:starling_hit_ratio:rate5m[15m])
          < avg_over_time(job_service:starling_hit_ratio:rate5m[1d]) - 0.1
          and on (job, service) sum by (job, service) (rate(starling_service_requests_total[15m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the requests of {{ $labels.service }} are hits, less than lately."
          runbook: >-
            `curl -sI URL` says in `Cache-Status` why a response was no hit. Frequent causes are a release that changed
            `Cache-Control` or sets cookies, new query parameters in URLs, and purges of everything (`starling receipts`).
      - alert: StarlingErrors
        expr: >-
          sum by (job, service) (rate(starling_service_responses_total{class="5xx"}[5m]))
          / sum by (job, service) (rate(starling_service_responses_total[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the responses of {{ $labels.service }} are errors."
          runbook: >-
            If origins are failing too, start there. Otherwise the application sends the errors. The access log has their
            URLs, and its field `origin` names the sender.
      - alert: StarlingOriginUnhealthy
        expr: starling_origin_healthy == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} finds {{ $labels.origin }}, an origin of {{ $labels.service }}, unhealthy."
          runbook: >-
            `starling status` says why its health check fails. Other origins of the service take its requests. If all are
            unhealthy, clients get what is cached, stale where the service allows it, and errors for the rest.
      - alert: StarlingOriginFailing
        expr: >-
          sum by (job, service) (rate(starling_origin_failures_total{kind!~"request-body|bad-request"}[5m]))
          / sum by (job, service) (rate(starling_origin_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Requests to the origins of {{ $labels.service }} fail.
          runbook: >-
            `starling status` shows each origin's error, and `starling_origin_failures_total` counts them by `kind`. `connect`
            and `tls` mean that the origin or a firewall refuses connections. `head-timeout` and `queue-full` mean that it is
            too slow.

  - name: starling-dates
    rules:
      - alert: StarlingCertificateEndsSoon
        # A short-lived certificate alerts only in the last quarter of its lifetime.
        expr: >-
          starling_certificate_end_time_seconds - time() < 14 * 86400
          and starling_certificate_end_time_seconds - time()
          < (starling_certificate_end_time_seconds - starling_certificate_start_time_seconds) / 4
        labels: {severity: critical}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: >-
            Replace the file and run `starling reload`. A file `@NAME.pem` is an uploaded certificate: renew it with `starling
            certificates set NAME`. For an ACME certificate, `starling status` shows why the renewal fails.
      - alert: StarlingCertificateMissing
        expr: starling_acme_names{certificate="missing"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} names at {{ $labels.instance }} have no certificate."
          runbook: >-
            The node refuses HTTPS for these names. `starling status` shows the CA's error. Usually the name does not resolve
            to these nodes, or port 80 is closed.
      - alert: StarlingTicketEndsSoon
        expr: starling_ticket_end_time_seconds - time() < 30 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The ticket of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: >-
            Other nodes refuse a node without a valid ticket. Create a new one with `starling cluster admit`, replace the
            file, and run `starling reload`.

  - name: starling-routes
    rules:
      - alert: StarlingPopWithdrawn
        expr: >-
          sum by (job, pop) (
            starling_route_prefixes{state="announced"} * on (job, instance) group_left (pop) starling_node_info
          ) == 0
          unless on (job, pop)
          max by (job, pop) (starling_route_draining * on (job, instance) group_left (pop) starling_node_info) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: PoP {{ $labels.pop }} announces no prefix and is not being drained.
          runbook: >-
            Its clients go to other PoPs. `starling routes` at one of its nodes tells the reason for each prefix, such as
            origins that fail, a disk that fails, or a machine without the address.
      - alert: StarlingRouterSessionDown
        expr: starling_bgp_sessions{state="down"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no session with {{ $value }} of its routers."
          runbook: >-
            `starling routes` names the router and the last error. Both sides have to agree on addresses, AS numbers and
            password.
