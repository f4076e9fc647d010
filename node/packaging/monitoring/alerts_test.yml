# Each alert has one series that fires it and one that does not. Run `promtool test rules alerts_test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a node that is gone, or short of memory, files or disk
    interval: 1m
    input_series:
      - {series: 'up{job="starling", instance="a"}', values: '1x10'}
      - {series: 'up{job="starling", instance="b"}', values: '1x2 0x7'}
      - {series: 'up{job="other", instance="c"}', values: '0x10'}
      - {series: 'starling_memory_limit_bytes{job="starling", instance="a"}', values: '1000x20'}
      - {series: 'process_resident_memory_bytes{job="starling", instance="a"}', values: '950x20'}
      - {series: 'process_resident_memory_bytes{job="other", instance="c"}', values: '5000x20'}
      - {series: 'starling_build_info{job="starling", instance="a", version="1"}', values: '1x20'}
      - {series: 'process_open_fds{job="starling", instance="a"}', values: '95x20'}
      - {series: 'process_max_fds{job="starling", instance="a"}', values: '100x20'}
      - {series: 'process_open_fds{job="other", instance="c"}', values: '95x20'}
      - {series: 'process_max_fds{job="other", instance="c"}', values: '100x20'}
      - {series: 'starling_disk_stalled{job="starling", instance="a"}', values: '0x20'}
      - {series: 'starling_index_failing{job="starling", instance="a"}', values: '0x20'}
      - {series: 'starling_disk_write_errors_total{job="starling", instance="a"}', values: '0x20'}
      - {series: 'starling_disk_stalled{job="starling", instance="b"}', values: '1x20'}
      - {series: 'starling_volume_state{job="starling", instance="a", volume="/mnt/a", state="ok"}', values: '1x20'}
      - {series: 'starling_volume_state{job="starling", instance="b", volume="/mnt/a", state="missing"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="StarlingNodeGone", instance="b"}', value: 1}
          - {labels: '{alertname="StarlingOpenFilesNearLimit", instance="a"}', value: 1}
          - {labels: '{alertname="StarlingDiskFailing", instance="b"}', value: 1}
          - {labels: '{alertname="StarlingVolumeDown", instance="b"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname="StarlingMemoryNearLimit"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="StarlingMemoryNearLimit", instance="a"}', value: 1}

  - name: regions without a leader, and purges that do not arrive
    interval: 1m
    input_series:
      - {series: 'starling_node_info{job="starling", instance="a", node="a", pop="lon", region="eu"}', values: '1x20'}
      - {series: 'starling_node_info{job="starling", instance="b", node="b", pop="lon", region="eu"}', values: '1x20'}
      - {series: 'starling_node_info{job="starling", instance="c", node="c", pop="nyc", region="us"}', values: '1x20'}
      - {series: 'starling_region_leader{job="starling", instance="a"}', values: '1x20'}
      - {series: 'starling_region_leader{job="starling", instance="b"}', values: '0x20'}
      - {series: 'starling_region_leader{job="starling", instance="c"}', values: '0x20'}
      # One purge arrives each minute. Node `a` lags briefly, and `b` permanently.
      - {series: 'starling_purge_log_index{job="starling", instance="a", region="us"}', values: '0 1 1 3+1x17'}
      - {series: 'starling_purge_log_index{job="starling", instance="b", region="us"}', values: '0 1 2 2x17'}
      - {series: 'starling_purge_log_index{job="starling", instance="c", region="us"}', values: '0+1x20'}
      - {series: 'starling_purge_log_index{job="staging", instance="d", region="us"}', values: '0x20'}
      - {series: 'starling_proposals_total{job="starling", instance="a", outcome="committed"}', values: '0+1x20'}
      - {series: 'starling_proposals_total{job="starling", instance="c", outcome="failed"}', values: '0+1x20'}
      - {series: 'starling_fence_remaining_seconds{job="starling", instance="a"}', values: '2x20'}
      - {series: 'starling_fence_remaining_seconds{job="starling", instance="b"}', values: '0x20'}
      - {series: 'starling_purge_forward_failing{job="starling", instance="a", cdn="site-fastly"}', values: '1x20'}
      - {series: 'starling_purge_forward_failing{job="starling", instance="b", cdn="site-fastly"}', values: '1x20'}
      - {series: 'starling_purge_forward_failing{job="starling", instance="a", cdn="site-akamai"}', values: '1 1 0x18'}
      - {series: 'starling_caught_up{job="starling", instance="a"}', values: '1x20'}
      - {series: 'starling_mesh_problems{job="starling", instance="a", kind="NodeLagging"}', values: '1x20'}
      - {series: 'starling_mesh_problems{job="starling", instance="a", kind="RegionSlow"}', values: '1 1 0x18'}
    promql_expr_test:
      - expr: count by (alertname, instance, region) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="StarlingRegionWithoutLeader", region="us"}', value: 1}
          - {labels: '{alertname="StarlingPurgeIncomplete", instance="b", region="us"}', value: 1}
          - {labels: '{alertname="StarlingPurgesFailing", instance="c"}', value: 1}
          - {labels: '{alertname="StarlingPurgesNotForwarded"}', value: 1}
          - {labels: '{alertname="StarlingNotFenced", instance="b"}', value: 1}
          - {labels: '{alertname="StarlingMeshDegraded"}', value: 1}

  - name: services that miss, and origins that fail
    interval: 1m
    input_series:
      # Nine of ten requests are hits, then five; the other service always had few, and the third has no traffic.
      - {series: 'starling_service_requests_total{job="starling", instance="a", service="shop", outcome="hit"}', values: '0+540x200 108300+300x60'}
      - {series: 'starling_service_requests_total{job="starling", instance="a", service="shop", outcome="miss"}', values: '0+60x200 12300+300x60'}
      - {series: 'starling_service_requests_total{job="starling", instance="a", service="api", outcome="hit"}', values: '0+60x260'}
      - {series: 'starling_service_requests_total{job="starling", instance="a", service="api", outcome="miss"}', values: '0+540x260'}
      - {series: 'starling_service_requests_total{job="starling", instance="a", service="idle", outcome="hit"}', values: '0x260'}
      - {series: 'starling_service_responses_total{job="starling", instance="a", service="shop", class="2xx"}', values: '0+600x260'}
      - {series: 'starling_service_responses_total{job="starling", instance="a", service="shop", class="5xx"}', values: '0+1x260'}
      - {series: 'starling_service_responses_total{job="starling", instance="a", service="api", class="2xx"}', values: '0+500x260'}
      - {series: 'starling_service_responses_total{job="starling", instance="a", service="api", class="5xx"}', values: '0+100x260'}
      - {series: 'starling_origin_healthy{job="starling", instance="a", service="shop", origin="https://o.example"}', values: '1x260'}
      - {series: 'starling_origin_healthy{job="starling", instance="a", service="api", origin="https://p.example"}', values: '0x260'}
      - {series: 'starling_origin_requests_total{job="starling", instance="a", service="shop", origin="https://o.example"}', values: '0+60x260'}
      - {series: 'starling_origin_failures_total{job="starling", instance="a", service="shop", origin="https://o.example", kind="request-body"}', values: '0+60x260'}
      - {series: 'starling_origin_requests_total{job="starling", instance="a", service="api", origin="https://p.example"}', values: '0x260'}
      - {series: 'starling_origin_failures_total{job="starling", instance="a", service="api", origin="https://p.example", kind="circuit-open"}', values: '0+60x260'}
    promql_expr_test:
      - expr: count by (alertname, service) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="StarlingErrors", service="api"}', value: 1}
          - {labels: '{alertname="StarlingOriginUnhealthy", service="api"}', value: 1}
          - {labels: '{alertname="StarlingOriginFailing", service="api"}', value: 1}
      - expr: count by (service) (ALERTS{alertstate="firing", alertname="StarlingHitRatioDropped"})
        eval_time: 4h10m
        exp_samples:
          - {labels: '{service="shop"}', value: 1}

  - name: certificates and tickets that end
    interval: 1m
    input_series:
      - {series: 'starling_certificate_end_time_seconds{job="starling", instance="a", file="old.pem"}', values: '1200000x20'}
      - {series: 'starling_certificate_end_time_seconds{job="starling", instance="a", file="new.pem"}', values: '1300000x20'}
      - {series: 'starling_certificate_end_time_seconds{job="starling", instance="a", file="of-days.pem"}', values: '500000x20'}
      - {series: 'starling_certificate_start_time_seconds{job="starling", instance="a", file="old.pem"}', values: '-6000000x20'}
      - {series: 'starling_certificate_start_time_seconds{job="starling", instance="a", file="new.pem"}', values: '-6000000x20'}
      - {series: 'starling_certificate_start_time_seconds{job="starling", instance="a", file="of-days.pem"}', values: '0x20'}
      - {series: 'starling_ticket_end_time_seconds{job="starling", instance="a"}', values: '2500000x20'}
      - {series: 'starling_ticket_end_time_seconds{job="starling", instance="b"}', values: '2700000x20'}
      - {series: 'starling_acme_names{job="starling", instance="a", certificate="missing"}', values: '1x20'}
      - {series: 'starling_acme_names{job="starling", instance="a", certificate="valid"}', values: '7x20'}
    promql_expr_test:
      - expr: count by (alertname, instance, file) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="StarlingCertificateEndsSoon", instance="a", file="old.pem"}', value: 1}
          - {labels: '{alertname="StarlingCertificateMissing", instance="a"}', value: 1}
          - {labels: '{alertname="StarlingTicketEndsSoon", instance="a"}', value: 1}

  - name: PoPs that are away
    interval: 1m
    input_series:
      - {series: 'starling_node_info{job="starling", instance="a", node="a", pop="lon", region="eu"}', values: '1x20'}
      - {series: 'starling_node_info{job="starling", instance="b", node="b", pop="ams", region="eu"}', values: '1x20'}
      - {series: 'starling_node_info{job="starling", instance="c", node="c", pop="par", region="eu"}', values: '1x20'}
      - {series: 'starling_node_info{job="starling", instance="d", node="d", pop="par", region="eu"}', values: '1x20'}
      - {series: 'starling_route_prefixes{job="starling", instance="a", state="announced"}', values: '0x20'}
      - {series: 'starling_route_prefixes{job="starling", instance="b", state="announced"}', values: '0x20'}
      - {series: 'starling_route_prefixes{job="starling", instance="c", state="announced"}', values: '0x20'}
      - {series: 'starling_route_prefixes{job="starling", instance="d", state="announced"}', values: '2x20'}
      - {series: 'starling_route_draining{job="starling", instance="a"}', values: '0x20'}
      - {series: 'starling_route_draining{job="starling", instance="b"}', values: '1x20'}
      - {series: 'starling_bgp_sessions{job="starling", instance="a", state="down"}', values: '1x20'}
      - {series: 'starling_bgp_sessions{job="starling", instance="b", state="down"}', values: '0x20'}
    promql_expr_test:
      - expr: count by (alertname, pop, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="StarlingPopWithdrawn", pop="lon"}', value: 1}
          - {labels: '{alertname="StarlingRouterSessionDown", instance="a"}', value: 1}
