# Alert rules for Shoal. They expect that Prometheus scrapes the agents under the job name "shoal" (docs/operations/monitoring.md).
# docs/alerts.md explains each alert and what to do. To test them: promtool test rules alerts.test.yml
groups:
  - name: shoal
    rules:
      - alert: ShoalAgentDown
        expr: up{job="shoal"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} is not responding"
          description: "The agent is down, or Prometheus cannot reach it. While an agent is down, applications on its host cannot look up services, and other agents can check its services only by connecting to their ports."
          runbook_url: "docs/alerts.md#shoalagentdown"
      - alert: ShoalTargetsAbsent
        # The second term keeps the alert quiet if your job has another name.
        expr: absent(up{job="shoal"}) and on () absent(shoal_agent_info)
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus scrapes no Shoal agent"
          description: "No other Shoal alert can fire. The agents that serve the list of targets are down, or the scrape job is missing."
          runbook_url: "docs/alerts.md#shoaltargetsabsent"
      - alert: ShoalServiceDown
        # Half of the agents must agree, because to an isolated agent every service is unavailable.
        expr: |
          count by (job, service) (shoal_service_health{health=~"unavailable|vanished"} unless ignoring (health) shoal_service_maintenance)
          >= on (job) group_left () count by (job) (shoal_services{health="healthy"}) / 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} has no usable instance"
          description: "No instance passes, or the last one is gone. Run shoal services and shoal history to find the cause."
          runbook_url: "docs/alerts.md#shoalservicedown"
      - alert: ShoalServiceIntermittent
        # A quarter of ten minutes, less a margin for the error of increase(). One long outage has paged already, and
        # stays above the threshold for less than eight minutes after its end.
        expr: |
          count by (job, service) (
            increase(shoal_service_unavailable_seconds_total{cause="failure"}[10m]) >= 140
            and shoal_service_unavailable_seconds_total
          ) >= on (job) group_left () count by (job) (shoal_services{health="healthy"}) / 2
          unless on (job, service) max_over_time(ALERTS{alertname=~"ShoalServiceDown|ShoalWriterConflict", alertstate="firing"}[8m])
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} keeps losing all its instances"
          description: "Callers got no instance for a quarter of the last ten minutes, in several short outages. Run shoal history to find the cause."
          runbook_url: "docs/alerts.md#shoalserviceintermittent"
      - alert: ShoalServiceInMaintenance
        expr: |
          count by (job, service) (shoal_service_maintenance)
          >= on (job) group_left () count by (job) (shoal_services{health="healthy"}) / 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} is in maintenance"
          description: "Every instance is in maintenance, so callers get none. This becomes critical after 30 minutes."
          runbook_url: "docs/alerts.md#shoalserviceinmaintenance"
      - alert: ShoalMaintenanceOverdue
        expr: |
          count by (job, service) (shoal_service_maintenance)
          >= on (job) group_left () count by (job) (shoal_services{health="healthy"}) / 2
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} has been in maintenance for 30 minutes"
          description: "Callers get no instance. If the work is done, run shoal maintenance off on its hosts."
          runbook_url: "docs/alerts.md#shoalmaintenanceoverdue"
      - alert: ShoalWriterConflict
        expr: count by (job, service) (shoal_service_health{health="conflict"})
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} is in conflict"
          description: "Two instances pass as the single writer, so lookups return neither. Drain or stop the wrong one."
          runbook_url: "docs/alerts.md#shoalwriterconflict"
      - alert: ShoalInstanceHidden
        expr: max by (job, service, host, reason) (shoal_hidden_instances) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The service {{ $labels.service }} on {{ $labels.host }} is hidden in {{ $labels.job }}: {{ $labels.reason }}"
          description: "The service is protected, so lookups do not return this instance. Run shoal protect status. If the host is not a provider, find out who registered it."
          runbook_url: "docs/alerts.md#shoalinstancehidden"
      - alert: ShoalServiceOnStandby
        expr: count by (job, service) (shoal_service_health{health="standby"})
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} is on a standby"
          description: "No primary is usable, so callers get a standby. Run shoal history to find the cause."
          runbook_url: "docs/alerts.md#shoalserviceonstandby"
      - alert: ShoalServiceDegraded
        expr: |
          count by (job, service) (shoal_service_health{health="degraded"})
          >= on (job) group_left () count by (job) (shoal_services{health="healthy"}) / 2
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} is degraded"
          description: "Callers still get instances, but some instance fails a check or runs on a host with a problem."
          runbook_url: "docs/alerts.md#shoalservicedegraded"
      - alert: ShoalMemberFailed
        expr: max by (job) (shoal_members{state="failed"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} have failed"
          description: "At least one agent has marked these members as failed. A failed agent does not run its services' health checks. Members that left are not counted."
          runbook_url: "docs/alerts.md#shoalmemberfailed"
      - alert: ShoalLastResort
        expr: |
          count by (job, service) (shoal_service_health{health="last_resort"})
          >= on (job) group_left () count by (job) (shoal_services{health="healthy"}) / 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The service {{ $labels.service }} in {{ $labels.job }} is on a last resort"
          description: "Callers get only instances whose agents have failed, and which no member could verify. Lookups stop returning these instances after five minutes."
          runbook_url: "docs/alerts.md#shoallastresort"
      - alert: ShoalProxyDown
        expr: sum without (state) (shoal_proxies{state="silent"}) > 0
        # The agent has already waited 16 s, and a stop or a reload never counts as silence.
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "A proxy of the agent at {{ $labels.instance }} has died or hangs"
          description: "Programs that call through it fail. Run shoal doctor on that host, which names the proxy."
          runbook_url: "docs/alerts.md#shoalproxydown"
      - alert: ShoalManyMembersFailed
        # An agent that hears nobody fires ShoalCutOff instead.
        expr: |
          max by (job) (
            (shoal_members{state="failed"} > 1) / ignoring (state) sum without (state) (shoal_members{state!="left"})
            unless shoal_view_age_seconds > 30
          ) > 0.25
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the members of {{ $labels.job }} have failed"
          description: "More than a quarter of the cluster is unreachable from at least one agent. Many hosts failed together, or the network is partitioned."
          runbook_url: "docs/alerts.md#shoalmanymembersfailed"
      - alert: ShoalCutOff
        expr: shoal_view_age_seconds > 30 and on (instance, job) sum by (instance, job) (shoal_members{state!="left"}) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} has received nothing from other members for {{ $value | humanizeDuration }}"
          description: "The agent is serving lookups from its last known state. Its host has lost network connectivity, or its gossip port is blocked."
          runbook_url: "docs/alerts.md#shoalcutoff"
      - alert: ShoalNeverJoined
        expr: sum by (instance, job) (shoal_catalog_state{state=~"searching|pulling|unreached|restored"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} has not received its cluster's catalog since it started"
          description: "On this agent, lookups of other hosts' services fail, or use the saved catalog until it expires. The agent cannot reach any member, or is still waiting for members."
          runbook_url: "docs/alerts.md#shoalneverjoined"
      - alert: ShoalMembersDisagree
        expr: max by (job) (shoal_members{state="alive"}) - min by (job) (shoal_members{state="alive"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Agents in {{ $labels.job }} disagree about {{ $value }} members"
          description: "Agents normally agree within seconds on which members are alive. The network is partitioned, a network path works in only one direction, or the job is scraping two clusters."
          runbook_url: "docs/alerts.md#shoalmembersdisagree"
      - alert: ShoalCatalogsDiffer
        expr: max by (job) (shoal_catalog_instances) - min by (job) (shoal_catalog_instances) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Agents' catalogs in {{ $labels.job }} differ by {{ $value }} instances"
          description: "Agents have reported different instance counts for ten minutes. Anti-entropy normally repairs a difference within seconds."
          runbook_url: "docs/alerts.md#shoalcatalogsdiffer"
      - alert: ShoalClusterSilent
        expr: max by (job) (shoal_linked_clusters{state="silent"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has lost contact with {{ $value }} linked clusters"
          description: "Lookups in these clusters return their last known state."
          runbook_url: "docs/alerts.md#shoalclustersilent"
      - alert: ShoalSuspicionsRefuted
        expr: increase(shoal_suspicions_refuted_total[15m]) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} suspected healthy members {{ $value | humanize }} times in 15 minutes"
          description: "Probes of live members are timing out because of packet loss or CPU starvation."
          runbook_url: "docs/alerts.md#shoalsuspicionsrefuted"
      - alert: ShoalHostLosesPackets
        # Other agents repeat their pings to such a host too, but those are only a part of their probes. Ten minutes
        # have about 200 samples, which tells 20 % of loss from a few percent. An agent that has just started has fewer.
        expr: |
          (rate(shoal_probes_retried_total[10m]) / rate(shoal_probes_sampled_total[10m]) > 0.1)
          > on (job) group_left () 0.75 * max by (job) (
            rate(shoal_probes_retried_total[10m]) / rate(shoal_probes_sampled_total[10m])
            and increase(shoal_probes_retried_total[10m]) > 10
          )
          and increase(shoal_probes_retried_total[10m]) > 10
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "The host at {{ $labels.instance }} is losing many packets"
          description: "Requests to its instances time out, although lookups may still return them. Run shoal doctor there, and drain the host."
          runbook_url: "docs/alerts.md#shoalhostlosespackets"
      - alert: ShoalLocalHealthPoor
        expr: shoal_local_health > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The local health of the agent at {{ $labels.instance }} is degraded ({{ $value }})"
          description: "The agent's probes are failing, or other members suspect it. Its host is overloaded or is losing packets. The agent waits longer before it suspects others."
          runbook_url: "docs/alerts.md#shoallocalhealthpoor"
      - alert: ShoalMembersFlap
        expr: max by (job) (shoal_members_held) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} are flapping"
          description: "These members keep failing and recovering. Until they are stable, lookups return their instances only if too few other instances are usable."
          runbook_url: "docs/alerts.md#shoalmembersflap"
      - alert: ShoalLoopStalls
        expr: increase(shoal_loop_stalls_total[10m]) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The event loop of the agent at {{ $labels.instance }} stalled {{ $value | humanize }} times in 10 minutes"
          description: "The agent's timers fired at least 250 ms late. The host is overloaded or out of memory, or its virtual machine was paused."
          runbook_url: "docs/alerts.md#shoalloopstalls"
      - alert: ShoalShortOfCpu
        expr: 1 - rate(shoal_loop_late_seconds_bucket{le="0.025"}[5m]) / ignoring (le) rate(shoal_loop_late_seconds_count[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} is short of CPU time"
          description: "{{ $value | humanizePercentage }} of its timers fire more than 25 ms late. Raise its CPU weight or request, and remove any CPU limit."
          runbook_url: "docs/alerts.md#shoalshortofcpu"
      - alert: ShoalPropagationSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(shoal_propagation_seconds_bucket[5m]))) > 2.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Changes are taking {{ $value | humanizeDuration }} to reach agents in {{ $labels.job }}"
          description: "This is the 99th percentile of propagation time. Gossip has reached its bandwidth limit, or the network is losing packets."
          runbook_url: "docs/alerts.md#shoalpropagationslow"
      - alert: ShoalRumoursShed
        expr: rate(shoal_rumours_shed_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} is dropping {{ $value | humanize }} rumours (gossip messages) per second"
          description: "The agent is receiving more changes than it can forward. Anti-entropy delivers the dropped changes later."
          runbook_url: "docs/alerts.md#shoalrumoursshed"
      - alert: ShoalForeignDatagrams
        expr: sum by (instance, job, reason) (rate(shoal_datagrams_dropped_total{reason=~"unknown_key|forged|unsealed|other_cluster"}[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} is dropping {{ $value | humanize }} datagrams per second: {{ $labels.reason }}"
          description: "The datagrams come from an agent with a different key or cluster name, or from an unrelated application."
          runbook_url: "docs/alerts.md#shoalforeigndatagrams"
      - alert: ShoalSendsFail
        expr: rate(shoal_socket_sends_failed_total[5m]) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} is failing to send {{ $value | humanize }} datagrams per second"
          description: "There is no route to some members, a firewall on the host is rejecting the datagrams, or the send buffers are full."
          runbook_url: "docs/alerts.md#shoalsendsfail"
      - alert: ShoalStateNotWritten
        expr: increase(shoal_state_writes_failed_total[5m]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} cannot write its state"
          description: "The agent refuses new registrations until it can write again. The disk is full, read-only or broken."
          runbook_url: "docs/alerts.md#shoalstatenotwritten"
      - alert: ShoalReloadFailed
        expr: shoal_reload_failed > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} could not reload its configuration"
          description: "The agent runs with its previous settings, and may not start again with the present files. Run shoal reload there to see the error."
          runbook_url: "docs/alerts.md#shoalreloadfailed"
      - alert: ShoalCertificateExpiring
        # The threshold follows the lifetime, so that certificates which are renewed daily do not alert.
        expr: shoal_certificate_remaining_seconds < clamp_max(shoal_certificate_lifetime_seconds / 10, 14 * 86400)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The certificate in {{ $labels.setting }} at {{ $labels.instance }} expires soon, or has expired"
          description: "Its renewal has stopped. Peers refuse an expired certificate."
          runbook_url: "docs/alerts.md#shoalcertificateexpiring"
      - alert: ShoalTemplateFailing
        expr: shoal_templates_failing > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} templates are failing on the agent at {{ $labels.instance }}"
          description: "Rendered files have stale data, because a template has an error or the agent lacks its cluster's catalog. Run shoal doctor, and shoal join --stop-waiting if the missing hosts are gone for good."
          runbook_url: "docs/alerts.md#shoaltemplatefailing"
      - alert: ShoalApiErrors
        expr: sum by (instance, job, endpoint) (rate(shoal_api_failures_total[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} is failing {{ $value | humanize }} requests per second for {{ $labels.endpoint }}"
          description: "The requests were valid, but the agent could not process them, for example because it cannot write its state or is shutting down."
          runbook_url: "docs/alerts.md#shoalapierrors"
      - alert: ShoalPoolFull
        # The window is shorter than `for`, so a single burst does not fire the alert.
        expr: |
          shoal_pool_used / shoal_pool_limit > 0.9
          or sum without (action) (increase(shoal_pool_refusals_total[4m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The pool {{ $labels.pool }} of the agent at {{ $labels.instance }} is full or nearly full"
          description: "Clients are being refused or evicted, or soon will be. Usually one client is leaking connections or blocking queries. The agent's log names it."
          runbook_url: "docs/alerts.md#shoalpoolfull"
      - alert: ShoalFilesRunOut
        expr: process_open_fds{job="shoal"} / process_max_fds{job="shoal"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its file descriptor limit"
          description: "If the agent runs out of descriptors, it closes new API connections immediately. Either a client is opening a connection for each request, or the limit is too low."
          runbook_url: "docs/alerts.md#shoalfilesrunout"
      - alert: ShoalRotationUnfinished
        expr: max by (job) (shoal_keys) > 1
        for: 1d
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.job }} has had {{ $value }} keys in its keyring for a day"
          description: "A key rotation was started, but the old key was not removed and still grants access to the cluster."
          runbook_url: "docs/alerts.md#shoalrotationunfinished"
      - alert: ShoalProbingRestarted
        expr: increase(shoal_watchdog_total[1h]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} had to restart probing"
          description: "The watchdog found that the agent had stopped probing members. This is a bug in Shoal. Please report it with the log."
          runbook_url: "docs/alerts.md#shoalprobingrestarted"
