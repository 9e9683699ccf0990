# Tests of alerts.yml: promtool test rules alerts.test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: ShoalAgentDown
    interval: 1m
    input_series:
      - series: 'up{instance="n1:8500", job="shoal"}'
        values: '1x5 0x20'
    alert_rule_test:
      - eval_time: 6m
        alertname: ShoalAgentDown
        exp_alerts: []
      - eval_time: 9m
        alertname: ShoalAgentDown
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 is not responding"
              description: "The agent is down, or Prometheus cannot reach it. While an agent is down, applications on its host cannot look up services, and other agents can check its services only by connecting to their ports."
              runbook_url: "docs/alerts.md#shoalagentdown"
  - name: ShoalTargetsAbsent
    interval: 1m
    input_series:
      - series: 'up{instance="n1:8500", job="shoal"}'
        values: '1x5 stale'
    alert_rule_test:
      - eval_time: 7m
        alertname: ShoalTargetsAbsent
        exp_alerts: []
      - eval_time: 10m
        alertname: ShoalTargetsAbsent
        exp_alerts:
          - exp_labels:
              severity: critical
              job: "shoal"
            exp_annotations:
              summary: "Prometheus scrapes no Shoal agent"
              description: "No other Shoal alert can fire. The agents that serve the list of targets are down, or the scrape job is missing."
              runbook_url: "docs/alerts.md#shoaltargetsabsent"
  - name: ShoalServiceDown
    interval: 1m
    input_series:
      - series: 'shoal_services{instance="n1:8500", job="shoal",health="healthy"}'
        values: '1x35'
      - series: 'shoal_services{instance="n2:8500", job="shoal",health="healthy"}'
        values: '1x35'
      - series: 'shoal_services{instance="n3:8500", job="shoal",health="healthy"}'
        values: '1x35'
      - series: 'shoal_service_health{instance="n1:8500", job="shoal",service="failing",health="unavailable"}'
        values: 'stale _x4 1x30'
      - series: 'shoal_service_health{instance="n2:8500", job="shoal",service="failing",health="unavailable"}'
        values: 'stale _x4 1x30'
      - series: 'shoal_service_health{instance="n1:8500", job="shoal",service="gone",health="vanished"}'
        values: 'stale _x4 1x30'
      - series: 'shoal_service_health{instance="n2:8500", job="shoal",service="gone",health="vanished"}'
        values: 'stale _x4 1x30'
      # Only an agent that is cut off misses it.
      - series: 'shoal_service_health{instance="n3:8500", job="shoal",service="split",health="unavailable"}'
        values: 'stale _x4 1x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalServiceDown
        exp_alerts: []
      - eval_time: 8m
        alertname: ShoalServiceDown
        exp_alerts:
          - exp_labels:
              severity: critical
              job: "shoal"
              service: "failing"
            exp_annotations:
              summary: "The service failing in shoal has no usable instance"
              description: "No instance passes, or the last one is gone. Run shoal services and shoal history to find the cause."
              runbook_url: "docs/alerts.md#shoalservicedown"
          - exp_labels:
              severity: critical
              job: "shoal"
              service: "gone"
            exp_annotations:
              summary: "The service gone in shoal has no usable instance"
              description: "No instance passes, or the last one is gone. Run shoal services and shoal history to find the cause."
              runbook_url: "docs/alerts.md#shoalservicedown"
  - name: ShoalServiceIntermittent
    interval: 1m
    input_series:
      - series: 'shoal_services{instance="n1:8500", job="shoal",health="healthy"}'
        values: '1x60'
      - series: 'shoal_service_unavailable_seconds_total{instance="n1:8500", job="shoal",service="web",cause="failure"}'
        values: '0+5x19 100+30x20'
    alert_rule_test:
      - eval_time: 19m
        alertname: ShoalServiceIntermittent
        exp_alerts: []
      - eval_time: 28m
        alertname: ShoalServiceIntermittent
        exp_alerts:
          - exp_labels:
              severity: critical
              job: "shoal"
              service: "web"
            exp_annotations:
              summary: "The service web in shoal keeps losing all its instances"
              description: "Callers got no instance for a quarter of the last ten minutes, in several short outages. Run shoal history to find the cause."
              runbook_url: "docs/alerts.md#shoalserviceintermittent"
  - name: ShoalServiceInMaintenance
    interval: 1m
    input_series:
      - series: 'shoal_services{instance="n1:8500", job="shoal",health="healthy"}'
        values: '1x60'
      - series: 'shoal_service_maintenance{instance="n1:8500", job="shoal",service="web"}'
        values: '_x5 1x50'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalServiceInMaintenance
        exp_alerts: []
      - eval_time: 7m
        alertname: ShoalServiceInMaintenance
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
              service: "web"
            exp_annotations:
              summary: "The service web in shoal is in maintenance"
              description: "Every instance is in maintenance, so callers get none. This becomes critical after 30 minutes."
              runbook_url: "docs/alerts.md#shoalserviceinmaintenance"
  - name: ShoalMaintenanceOverdue
    interval: 1m
    input_series:
      - series: 'shoal_services{instance="n1:8500", job="shoal",health="healthy"}'
        values: '1x60'
      - series: 'shoal_service_maintenance{instance="n1:8500", job="shoal",service="web"}'
        values: '_x5 1x50'
    alert_rule_test:
      - eval_time: 34m
        alertname: ShoalMaintenanceOverdue
        exp_alerts: []
      - eval_time: 36m
        alertname: ShoalMaintenanceOverdue
        exp_alerts:
          - exp_labels:
              severity: critical
              job: "shoal"
              service: "web"
            exp_annotations:
              summary: "The service web in shoal has been in maintenance for 30 minutes"
              description: "Callers get no instance. If the work is done, run shoal maintenance off on its hosts."
              runbook_url: "docs/alerts.md#shoalmaintenanceoverdue"
  - name: ShoalWriterConflict
    interval: 1m
    input_series:
      - series: 'shoal_service_health{instance="n1:8500", job="shoal",service="pg",health="conflict"}'
        values: 'stale _x4 1x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalWriterConflict
        exp_alerts: []
      - eval_time: 6m
        alertname: ShoalWriterConflict
        exp_alerts:
          - exp_labels:
              severity: critical
              job: "shoal"
              service: "pg"
            exp_annotations:
              summary: "The service pg in shoal is in conflict"
              description: "Two instances pass as the single writer, so lookups return neither. Drain or stop the wrong one."
              runbook_url: "docs/alerts.md#shoalwriterconflict"
  - name: ShoalServiceOnStandby
    interval: 1m
    input_series:
      - series: 'shoal_service_health{instance="n1:8500", job="shoal",service="ledger",health="standby"}'
        values: 'stale _x4 1x30'
      - series: 'shoal_service_health{instance="n1:8500", job="shoal",service="web",health="healthy"}'
        values: 'stale _x4 1x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalServiceOnStandby
        exp_alerts: []
      - eval_time: 7m
        alertname: ShoalServiceOnStandby
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
              service: "ledger"
            exp_annotations:
              summary: "The service ledger in shoal is on a standby"
              description: "No primary is usable, so callers get a standby. Run shoal history to find the cause."
              runbook_url: "docs/alerts.md#shoalserviceonstandby"
  - name: ShoalServiceDegraded
    interval: 1m
    input_series:
      - series: 'shoal_services{instance="n1:8500", job="shoal",health="healthy"}'
        values: '1x35'
      - series: 'shoal_services{instance="n2:8500", job="shoal",health="healthy"}'
        values: '1x35'
      - series: 'shoal_services{instance="n3:8500", job="shoal",health="healthy"}'
        values: '1x35'
      - series: 'shoal_service_health{instance="n1:8500", job="shoal",service="web",health="degraded"}'
        values: 'stale _x4 1x30'
      - series: 'shoal_service_health{instance="n2:8500", job="shoal",service="web",health="degraded"}'
        values: 'stale _x4 1x30'
      - series: 'shoal_service_health{instance="n3:8500", job="shoal",service="split",health="degraded"}'
        values: 'stale _x4 1x30'
    alert_rule_test:
      - eval_time: 19m
        alertname: ShoalServiceDegraded
        exp_alerts: []
      - eval_time: 21m
        alertname: ShoalServiceDegraded
        exp_alerts:
          - exp_labels:
              severity: info
              job: "shoal"
              service: "web"
            exp_annotations:
              summary: "The service web in shoal is degraded"
              description: "Callers still get instances, but some instance fails a check or runs on a host with a problem."
              runbook_url: "docs/alerts.md#shoalservicedegraded"
  - name: ShoalMemberFailed
    interval: 1m
    input_series:
      - series: 'shoal_members{instance="n1:8500", job="shoal",state="failed"}'
        values: '0x5 1x20'
      - series: 'shoal_members{instance="n2:8500", job="shoal",state="failed"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 6m
        alertname: ShoalMemberFailed
        exp_alerts: []
      - eval_time: 9m
        alertname: ShoalMemberFailed
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
            exp_annotations:
              summary: "1 members of shoal have failed"
              description: "At least one agent has marked these members as failed. A failed agent does not run its services' health checks. Members that left are not counted."
              runbook_url: "docs/alerts.md#shoalmemberfailed"
  - name: ShoalLastResort
    interval: 1m
    input_series:
      - series: 'shoal_services{instance="n1:8500", job="shoal",health="healthy"}'
        values: '1x60'
      - series: 'shoal_service_health{instance="n1:8500", job="shoal",service="batch",health="last_resort"}'
        values: 'stale _x4 1x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalLastResort
        exp_alerts: []
      - eval_time: 8m
        alertname: ShoalLastResort
        exp_alerts:
          - exp_labels:
              severity: critical
              job: "shoal"
              service: "batch"
            exp_annotations:
              summary: "The service batch in shoal is on a last resort"
              description: "Callers get only instances whose agents have failed, and which no member could verify. Lookups stop returning these instances after five minutes."
              runbook_url: "docs/alerts.md#shoallastresort"
  - name: ShoalManyMembersFailed
    interval: 1m
    input_series:
      - series: 'shoal_members{instance="n1:8500", job="shoal",state="failed"}'
        values: '0x5 4x20'
      - series: 'shoal_members{instance="n1:8500", job="shoal",state="alive"}'
        values: '10x5 6x20'
      - series: 'shoal_members{instance="n1:8500", job="shoal",state="left"}'
        values: '90x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalManyMembersFailed
        exp_alerts: []
      - eval_time: 8m
        alertname: ShoalManyMembersFailed
        exp_alerts:
          - exp_labels:
              severity: critical
              job: "shoal"
            exp_annotations:
              summary: "40% of the members of shoal have failed"
              description: "More than a quarter of the cluster is unreachable from at least one agent. Many hosts failed together, or the network is partitioned."
              runbook_url: "docs/alerts.md#shoalmanymembersfailed"
  - name: ShoalCutOff
    interval: 1m
    input_series:
      - series: 'shoal_view_age_seconds{instance="n1:8500", job="shoal"}'
        values: '0x5 60+60x20'
      - series: 'shoal_members{instance="n1:8500", job="shoal",state="failed"}'
        values: '3x30'
      - series: 'shoal_members{instance="n1:8500", job="shoal",state="alive"}'
        values: '1x30'
      - series: 'shoal_view_age_seconds{instance="n2:8500", job="shoal"}'
        values: '600x30'
      - series: 'shoal_members{instance="n2:8500", job="shoal",state="alive"}'
        values: '1x30'
      - series: 'shoal_members{instance="n2:8500", job="shoal",state="left"}'
        values: '3x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalCutOff
        exp_alerts: []
      - eval_time: 8m
        alertname: ShoalCutOff
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 has received nothing from other members for 3m 0s"
              description: "The agent is serving lookups from its last known state. Its host has lost network connectivity, or its gossip port is blocked."
              runbook_url: "docs/alerts.md#shoalcutoff"
  - name: ShoalNeverJoined
    interval: 1m
    input_series:
      - series: 'shoal_catalog_state{instance="n1:8500", job="shoal",state="unreached"}'
        values: '1 1 0x10'
      - series: 'shoal_catalog_state{instance="n1:8500", job="shoal",state="complete"}'
        values: '0 0 1x10'
      - series: 'shoal_catalog_state{instance="n2:8500", job="shoal",state="unreached"}'
        values: '1x12'
    alert_rule_test:
      - eval_time: 1m
        alertname: ShoalNeverJoined
        exp_alerts: []
      - eval_time: 5m
        alertname: ShoalNeverJoined
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: "n2:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n2:8500 has not received its cluster's catalog since it started"
              description: "On this agent, lookups of other hosts' services fail, or use the saved catalog until it expires. The agent cannot reach any member, or is still waiting for members."
              runbook_url: "docs/alerts.md#shoalneverjoined"
  - name: ShoalMembersDisagree
    interval: 1m
    input_series:
      - series: 'shoal_members{instance="n1:8500", job="shoal",state="alive"}'
        values: '3x30'
      - series: 'shoal_members{instance="n2:8500", job="shoal",state="alive"}'
        values: '3x5 2x25'
    alert_rule_test:
      - eval_time: 8m
        alertname: ShoalMembersDisagree
        exp_alerts: []
      - eval_time: 13m
        alertname: ShoalMembersDisagree
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
            exp_annotations:
              summary: "Agents in shoal disagree about 1 members"
              description: "Agents normally agree within seconds on which members are alive. The network is partitioned, a network path works in only one direction, or the job is scraping two clusters."
              runbook_url: "docs/alerts.md#shoalmembersdisagree"
  - name: ShoalCatalogsDiffer
    interval: 1m
    input_series:
      - series: 'shoal_catalog_instances{instance="n1:8500", job="shoal"}'
        values: '30x40'
      - series: 'shoal_catalog_instances{instance="n2:8500", job="shoal"}'
        values: '30x5 29 30 29x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: ShoalCatalogsDiffer
        exp_alerts: []
      - eval_time: 20m
        alertname: ShoalCatalogsDiffer
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
            exp_annotations:
              summary: "Agents' catalogs in shoal differ by 1 instances"
              description: "Agents have reported different instance counts for ten minutes. Anti-entropy normally repairs a difference within seconds."
              runbook_url: "docs/alerts.md#shoalcatalogsdiffer"
  - name: ShoalSuspicionsRefuted
    interval: 1m
    input_series:
      - series: 'shoal_suspicions_refuted_total{instance="n1:8500", job="shoal"}'
        values: '0x5 1+1x60'
    alert_rule_test:
      - eval_time: 15m
        alertname: ShoalSuspicionsRefuted
        exp_alerts: []
      - eval_time: 40m
        alertname: ShoalSuspicionsRefuted
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 suspected healthy members 15 times in 15 minutes"
              description: "Probes of live members are timing out because of packet loss or CPU starvation."
              runbook_url: "docs/alerts.md#shoalsuspicionsrefuted"
  - name: ShoalHostLosesPackets
    interval: 1m
    input_series:
      - series: 'shoal_probes_sampled_total{instance="n1:8500", job="shoal"}'
        values: '0+60x30'
      - series: 'shoal_probes_retried_total{instance="n1:8500", job="shoal"}'
        values: '0x5 0+20x25'
      - series: 'shoal_probes_sampled_total{instance="n2:8500", job="shoal"}'
        values: '0+60x30'
      - series: 'shoal_probes_retried_total{instance="n2:8500", job="shoal"}'
        values: '0x5 0+10x25'
      - series: 'shoal_probes_sampled_total{instance="n3:8500", job="shoal"}'
        values: '0+60x30'
      - series: 'shoal_probes_retried_total{instance="n3:8500", job="shoal"}'
        values: '0x5 0+10x25'
    alert_rule_test:
      - eval_time: 9m
        alertname: ShoalHostLosesPackets
        exp_alerts: []
      - eval_time: 15m
        alertname: ShoalHostLosesPackets
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The host at n1:8500 is losing many packets"
              description: "Requests to its instances time out, although lookups may still return them. Run shoal doctor there, and drain the host."
              runbook_url: "docs/alerts.md#shoalhostlosespackets"
  - name: ShoalLocalHealthPoor
    interval: 1m
    input_series:
      - series: 'shoal_local_health{instance="n1:8500", job="shoal"}'
        values: '0x5 2x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: ShoalLocalHealthPoor
        exp_alerts: []
      - eval_time: 17m
        alertname: ShoalLocalHealthPoor
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The local health of the agent at n1:8500 is degraded (2)"
              description: "The agent's probes are failing, or other members suspect it. Its host is overloaded or is losing packets. The agent waits longer before it suspects others."
              runbook_url: "docs/alerts.md#shoallocalhealthpoor"
  - name: ShoalMembersFlap
    interval: 1m
    input_series:
      - series: 'shoal_members_held{instance="n1:8500", job="shoal"}'
        values: '0x5 1x20'
    alert_rule_test:
      - eval_time: 8m
        alertname: ShoalMembersFlap
        exp_alerts: []
      - eval_time: 12m
        alertname: ShoalMembersFlap
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
            exp_annotations:
              summary: "1 members of shoal are flapping"
              description: "These members keep failing and recovering. Until they are stable, lookups return their instances only if too few other instances are usable."
              runbook_url: "docs/alerts.md#shoalmembersflap"
  - name: ShoalLoopStalls
    interval: 1m
    input_series:
      - series: 'shoal_loop_stalls_total{instance="n1:8500", job="shoal"}'
        values: '0x5 2+2x40'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalLoopStalls
        exp_alerts: []
      - eval_time: 15m
        alertname: ShoalLoopStalls
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The event loop of the agent at n1:8500 stalled 20 times in 10 minutes"
              description: "The agent's timers fired at least 250 ms late. The host is overloaded or out of memory, or its virtual machine was paused."
              runbook_url: "docs/alerts.md#shoalloopstalls"
  - name: ShoalShortOfCpu
    interval: 1m
    input_series:
      - series: 'shoal_loop_late_seconds_bucket{le="0.025", instance="n1:8500", job="shoal"}'
        values: '0+190x20 3900+100x40'
      - series: 'shoal_loop_late_seconds_count{instance="n1:8500", job="shoal"}'
        values: '0+200x61'
    alert_rule_test:
      - eval_time: 25m
        alertname: ShoalShortOfCpu
        exp_alerts: []
      - eval_time: 40m
        alertname: ShoalShortOfCpu
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 is short of CPU time"
              description: "50% of its timers fire more than 25 ms late. Raise its CPU weight or request, and remove any CPU limit."
              runbook_url: "docs/alerts.md#shoalshortofcpu"
  - name: ShoalPropagationSlow
    interval: 1m
    input_series:
      - series: 'shoal_propagation_seconds_bucket{instance="n1:8500", job="shoal",le="1"}'
        values: '0+10x60'
      - series: 'shoal_propagation_seconds_bucket{instance="n1:8500", job="shoal",le="2.5"}'
        values: '0+10x60'
      - series: 'shoal_propagation_seconds_bucket{instance="n1:8500", job="shoal",le="5"}'
        values: '0+10x5 60+11x55'
      - series: 'shoal_propagation_seconds_bucket{instance="n1:8500", job="shoal",le="+Inf"}'
        values: '0+10x5 60+11x55'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalPropagationSlow
        exp_alerts: []
      - eval_time: 25m
        alertname: ShoalPropagationSlow
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
            exp_annotations:
              summary: "Changes are taking 4.725s to reach agents in shoal"
              description: "This is the 99th percentile of propagation time. Gossip has reached its bandwidth limit, or the network is losing packets."
              runbook_url: "docs/alerts.md#shoalpropagationslow"
  - name: ShoalRumoursShed
    interval: 1m
    input_series:
      - series: 'shoal_rumours_shed_total{instance="n1:8500", job="shoal"}'
        values: '0x5 60+60x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: ShoalRumoursShed
        exp_alerts: []
      - eval_time: 18m
        alertname: ShoalRumoursShed
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 is dropping 1 rumours (gossip messages) per second"
              description: "The agent is receiving more changes than it can forward. Anti-entropy delivers the dropped changes later."
              runbook_url: "docs/alerts.md#shoalrumoursshed"
  - name: ShoalForeignDatagrams
    interval: 1m
    input_series:
      - series: 'shoal_datagrams_dropped_total{instance="n1:8500", job="shoal",reason="unknown_key"}'
        values: '0x5 60+60x30'
      - series: 'shoal_datagrams_dropped_total{instance="n1:8500", job="shoal",reason="replayed"}'
        values: '0+60x40'
    alert_rule_test:
      - eval_time: 6m
        alertname: ShoalForeignDatagrams
        exp_alerts: []
      - eval_time: 14m
        alertname: ShoalForeignDatagrams
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
              reason: "unknown_key"
            exp_annotations:
              summary: "The agent at n1:8500 is dropping 1 datagrams per second: unknown_key"
              description: "The datagrams come from an agent with a different key or cluster name, or from an unrelated application."
              runbook_url: "docs/alerts.md#shoalforeigndatagrams"
  - name: ShoalSendsFail
    interval: 1m
    input_series:
      - series: 'shoal_socket_sends_failed_total{instance="n1:8500", job="shoal"}'
        values: '0x5 120+120x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: ShoalSendsFail
        exp_alerts: []
      - eval_time: 18m
        alertname: ShoalSendsFail
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 is failing to send 2 datagrams per second"
              description: "There is no route to some members, a firewall on the host is rejecting the datagrams, or the send buffers are full."
              runbook_url: "docs/alerts.md#shoalsendsfail"
  - name: ShoalStateNotWritten
    interval: 1m
    input_series:
      - series: 'shoal_state_writes_failed_total{instance="n1:8500", job="shoal"}'
        values: '0x5 1+1x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalStateNotWritten
        exp_alerts: []
      - eval_time: 9m
        alertname: ShoalStateNotWritten
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 cannot write its state"
              description: "The agent refuses new registrations until it can write again. The disk is full, read-only or broken."
              runbook_url: "docs/alerts.md#shoalstatenotwritten"
  - name: ShoalReloadFailed
    interval: 1m
    input_series:
      - series: 'shoal_reload_failed{instance="n1:8500", job="shoal"}'
        values: '0x5 1x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: ShoalReloadFailed
        exp_alerts: []
      - eval_time: 12m
        alertname: ShoalReloadFailed
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 could not reload its configuration"
              description: "The agent runs with its previous settings, and may not start again with the present files. Run shoal reload there to see the error."
              runbook_url: "docs/alerts.md#shoalreloadfailed"
  - name: ShoalCertificateExpiring
    interval: 1m
    input_series:
      - series: 'shoal_certificate_remaining_seconds{instance="n1:8500", job="shoal",setting="https_cert_file"}'
        values: '9000-60x30'
      - series: 'shoal_certificate_lifetime_seconds{instance="n1:8500", job="shoal",setting="https_cert_file"}'
        values: '86400x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: ShoalCertificateExpiring
        exp_alerts: []
      - eval_time: 15m
        alertname: ShoalCertificateExpiring
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
              setting: "https_cert_file"
            exp_annotations:
              summary: "The certificate in https_cert_file at n1:8500 expires soon, or has expired"
              description: "Its renewal has stopped. Peers refuse an expired certificate."
              runbook_url: "docs/alerts.md#shoalcertificateexpiring"
  - name: ShoalTemplateFailing
    interval: 1m
    input_series:
      - series: 'shoal_templates_failing{instance="n1:8500", job="shoal"}'
        values: '0x5 1x20'
    alert_rule_test:
      - eval_time: 8m
        alertname: ShoalTemplateFailing
        exp_alerts: []
      - eval_time: 12m
        alertname: ShoalTemplateFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "1 templates are failing on the agent at n1:8500"
              description: "Rendered files have stale data, because a template has an error or the agent lacks its cluster's catalog. Run shoal doctor, and shoal join --stop-waiting if the missing hosts are gone for good."
              runbook_url: "docs/alerts.md#shoaltemplatefailing"
  - name: ShoalApiErrors
    interval: 1m
    input_series:
      - series: 'shoal_api_failures_total{instance="n1:8500", job="shoal",endpoint="/v1/agent/service/register"}'
        values: '0x5 60+60x30'
      - series: 'shoal_api_requests_total{instance="n1:8500", job="shoal",endpoint="/v1/agent/health/service/id/:id",code="5xx"}'
        values: '0+600x40'
    alert_rule_test:
      - eval_time: 6m
        alertname: ShoalApiErrors
        exp_alerts: []
      - eval_time: 14m
        alertname: ShoalApiErrors
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
              endpoint: "/v1/agent/service/register"
            exp_annotations:
              summary: "The agent at n1:8500 is failing 1 requests per second for /v1/agent/service/register"
              description: "The requests were valid, but the agent could not process them, for example because it cannot write its state or is shutting down."
              runbook_url: "docs/alerts.md#shoalapierrors"
  - name: ShoalPoolFull
    interval: 1m
    input_series:
      - series: 'shoal_pool_used{instance="n1:8500", job="shoal", pool="api_connections"}'
        values: '10x5 480x20'
      - series: 'shoal_pool_limit{instance="n1:8500", job="shoal", pool="api_connections"}'
        values: '512x30'
      - series: 'shoal_pool_refusals_total{instance="n1:8500", job="shoal", pool="dns_slow_queries", action="refused"}'
        values: '0x5 10+10x20'
      # A single burst.
      - series: 'shoal_pool_refusals_total{instance="n1:8500", job="shoal", pool="dns_connections", action="evicted"}'
        values: '0x5 40x20'
    alert_rule_test:
      - eval_time: 8m
        alertname: ShoalPoolFull
        exp_alerts: []
      - eval_time: 11m
        alertname: ShoalPoolFull
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
              pool: "api_connections"
            exp_annotations:
              summary: "The pool api_connections of the agent at n1:8500 is full or nearly full"
              description: "Clients are being refused or evicted, or soon will be. Usually one client is leaking connections or blocking queries. The agent's log names it."
              runbook_url: "docs/alerts.md#shoalpoolfull"
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
              pool: "dns_slow_queries"
            exp_annotations:
              summary: "The pool dns_slow_queries of the agent at n1:8500 is full or nearly full"
              description: "Clients are being refused or evicted, or soon will be. Usually one client is leaking connections or blocking queries. The agent's log names it."
              runbook_url: "docs/alerts.md#shoalpoolfull"
  - name: ShoalFilesRunOut
    interval: 1m
    input_series:
      - series: 'process_open_fds{instance="n1:8500", job="shoal"}'
        values: '100x5 900x20'
      - series: 'process_max_fds{instance="n1:8500", job="shoal"}'
        values: '1024x30'
    alert_rule_test:
      - eval_time: 8m
        alertname: ShoalFilesRunOut
        exp_alerts: []
      - eval_time: 12m
        alertname: ShoalFilesRunOut
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 is using 87.89% of its file descriptor limit"
              description: "If the agent runs out of descriptors, it closes new API connections immediately. Either a client is opening a connection for each request, or the limit is too low."
              runbook_url: "docs/alerts.md#shoalfilesrunout"
  - name: ShoalRotationUnfinished
    interval: 1m
    input_series:
      - series: 'shoal_keys{instance="n1:8500", job="shoal"}'
        values: '1x5 2x1500'
    alert_rule_test:
      - eval_time: 20h
        alertname: ShoalRotationUnfinished
        exp_alerts: []
      - eval_time: 24h10m
        alertname: ShoalRotationUnfinished
        exp_alerts:
          - exp_labels:
              severity: info
              job: "shoal"
            exp_annotations:
              summary: "shoal has had 2 keys in its keyring for a day"
              description: "A key rotation was started, but the old key was not removed and still grants access to the cluster."
              runbook_url: "docs/alerts.md#shoalrotationunfinished"
  - name: ShoalClusterSilent
    interval: 1m
    input_series:
      - series: 'shoal_linked_clusters{instance="n1:8500", job="shoal", state="heard"}'
        values: '2x5 1x10'
      - series: 'shoal_linked_clusters{instance="n1:8500", job="shoal", state="silent"}'
        values: '0x5 1x10'
    alert_rule_test:
      - eval_time: 7m
        alertname: ShoalClusterSilent
        exp_alerts: []
      - eval_time: 9m
        alertname: ShoalClusterSilent
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
            exp_annotations:
              summary: "shoal has lost contact with 1 linked clusters"
              description: "Lookups in these clusters return their last known state."
              runbook_url: "docs/alerts.md#shoalclustersilent"
  - name: ShoalInstanceHidden
    interval: 1m
    input_series:
      - series: 'shoal_hidden_instances{instance="n1:8500", job="shoal",service="pg",host="web-1",reason="unsigned"}'
        values: '1x8 stale'
      - series: 'shoal_hidden_instances{instance="n2:8500", job="shoal",service="pg",host="web-1",reason="unsigned"}'
        values: '1x8 stale'
      # A provider that moves is hidden only until it has signed again.
      - series: 'shoal_hidden_instances{instance="n1:8500", job="shoal",service="pg",host="db-1",reason="node_moved"}'
        values: '_x5 1 1 stale'
    alert_rule_test:
      - eval_time: 4m
        alertname: ShoalInstanceHidden
        exp_alerts: []
      - eval_time: 6m
        alertname: ShoalInstanceHidden
        exp_alerts:
          - exp_labels:
              severity: warning
              job: "shoal"
              service: "pg"
              host: "web-1"
              reason: "unsigned"
            exp_annotations:
              summary: "The service pg on web-1 is hidden in shoal: unsigned"
              description: "The service is protected, so lookups do not return this instance. Run shoal protect status. If the host is not a provider, find out who registered it."
              runbook_url: "docs/alerts.md#shoalinstancehidden"
      - eval_time: 10m
        alertname: ShoalInstanceHidden
        exp_alerts: []
  - name: ShoalProbingRestarted
    interval: 1m
    input_series:
      - series: 'shoal_watchdog_total{instance="n1:8500", job="shoal"}'
        values: '0x5 1x70'
    alert_rule_test:
      - eval_time: 5m
        alertname: ShoalProbingRestarted
        exp_alerts: []
      - eval_time: 8m
        alertname: ShoalProbingRestarted
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "The agent at n1:8500 had to restart probing"
              description: "The watchdog found that the agent had stopped probing members. This is a bug in Shoal. Please report it with the log."
              runbook_url: "docs/alerts.md#shoalprobingrestarted"
  - name: ShoalProxyDown fires at its first evaluation, and not for a proxy that was stopped
    interval: 1m
    input_series:
      - series: 'shoal_proxies{instance="n1:8500", job="shoal", state="running"}'
        values: '2x4 1x2 2x5'
      - series: 'shoal_proxies{instance="n1:8500", job="shoal", state="silent"}'
        values: '0x4 1x2 0x5'
      - series: 'shoal_proxies{instance="n2:8500", job="shoal", state="running"}'
        values: '1x4 0x8'
      - series: 'shoal_proxies{instance="n2:8500", job="shoal", state="silent"}'
        values: '0x13'
    alert_rule_test:
      - eval_time: 4m
        alertname: ShoalProxyDown
        exp_alerts: []
      - eval_time: 5m
        alertname: ShoalProxyDown
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: "n1:8500"
              job: "shoal"
            exp_annotations:
              summary: "A proxy of the agent at n1:8500 has died or hangs"
              description: "Programs that call through it fail. Run shoal doctor on that host, which names the proxy."
              runbook_url: "docs/alerts.md#shoalproxydown"
      - eval_time: 8m
        alertname: ShoalProxyDown
        exp_alerts: []
