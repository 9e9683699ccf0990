# Alert rules for Shoal. They expect that Prometheus scrapes the agents under the job name "shoal" (docs/monitoring.md).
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
          summary: "The agent at {{ $labels.instance }} does not answer"
          description: "Programs on its host cannot look up services. If the agent does not run, other agents check its services only by connecting to their ports."
          runbook_url: "docs/alerts.md#shoalagentdown"
      - alert: ShoalServiceDown
        # No agent sees a healthy instance, or the service has vanished. Its metrics can also vanish at an agent's limit.
        expr: |
          max by (job, service) (sum without (status) (shoal_service_instances{status=~"passing|warning"})) == 0
          or
          (
            0 * max by (job, service) (max_over_time(shoal_service_instances[15m]))
            unless on (job, service) shoal_service_instances
            unless on (job) shoal_service_metrics_omitted > 0
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The service {{ $labels.service }} of {{ $labels.job }} has no usable instance"
          description: "All instances are critical or in maintenance, or the last instance is gone. Run shoal history for the cause."
          runbook_url: "docs/alerts.md#shoalservicedown"
      - alert: ShoalMemberFailed
        expr: max by (job) (shoal_members{state="failed"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} have failed"
          description: "At least one agent marks them as failed, so nobody runs the checks of their services. Members that left are not counted."
          runbook_url: "docs/alerts.md#shoalmemberfailed"
      - alert: ShoalLastResort
        expr: max by (job) (shoal_catalog_instances_last_resort) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} instances of {{ $labels.job }} are kept as a last resort"
          description: "The agents of many instances of one service failed within five minutes, and no member could check the instances. They are withdrawn after five minutes."
          runbook_url: "docs/alerts.md#shoallastresort"
      - alert: ShoalManyMembersFailed
        expr: max by (job) (shoal_members{state="failed"} / ignoring (state) sum without (state) (shoal_members{state!="left"})) > 0.25
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the members of {{ $labels.job }} have failed"
          description: "At least one agent cannot reach more than a quarter of its cluster. Many hosts failed together, or the network is partitioned."
          runbook_url: "docs/alerts.md#shoalmanymembersfailed"
      - alert: ShoalCutOff
        expr: shoal_view_age_seconds > 30 and on (instance, job) sum by (instance, job) (shoal_members{state!="left"}) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} has received nothing from other members for {{ $value | humanizeDuration }}"
          description: "It answers from its last known state. Its host has lost the network, or its gossip port is blocked."
          runbook_url: "docs/alerts.md#shoalcutoff"
      - alert: ShoalNeverJoined
        expr: sum by (instance, job) (shoal_catalog_state{state=~"searching|pulling|unreached|restored"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} has not received its cluster's catalog since it started"
          description: "Lookups of services on other hosts fail there, or use a saved catalog that expires. The agent cannot reach any member, or is still waiting for members."
          runbook_url: "docs/alerts.md#shoalneverjoined"
      - alert: ShoalMembersDisagree
        expr: max by (job) (shoal_members{state="alive"}) - min by (job) (shoal_members{state="alive"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Agents of {{ $labels.job }} disagree about {{ $value }} members"
          description: "Some agents mark members as alive that others do not. In a healthy cluster this lasts for seconds. Otherwise the network is partitioned, a link works in one direction only, or one job contains two clusters."
          runbook_url: "docs/alerts.md#shoalmembersdisagree"
      - alert: ShoalCatalogsDiffer
        expr: max by (job) (shoal_catalog_instances) - min by (job) (shoal_catalog_instances) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Agents of {{ $labels.job }} differ by {{ $value }} instances"
          description: "For ten minutes, the agents have not known the same number of instances. Anti-entropy normally repairs a difference within seconds."
          runbook_url: "docs/alerts.md#shoalcatalogsdiffer"
      - alert: ShoalClusterSilent
        expr: max by (job) (shoal_linked_clusters{state="silent"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} hears nothing from {{ $value }} linked clusters"
          description: "Reads of these clusters are answered with their last known state."
          runbook_url: "docs/alerts.md#shoalclustersilent"
      - alert: ShoalSuspicionsRefuted
        expr: increase(shoal_suspicions_refuted_total[15m]) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} suspected healthy members {{ $value | humanize }} times in 15 minutes"
          description: "Probes get no answer although the members are alive. Datagrams are lost, or agents lack processor time."
          runbook_url: "docs/alerts.md#shoalsuspicionsrefuted"
      - alert: ShoalLocalHealthPoor
        expr: shoal_local_health > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The local health of the agent at {{ $labels.instance }} is reduced ({{ $value }})"
          description: "Its own probes fail, or other members suspect it. Its host is overloaded or its link loses datagrams. The agent waits longer before it suspects others."
          runbook_url: "docs/alerts.md#shoallocalhealthpoor"
      - alert: ShoalMembersFlap
        expr: max by (job) (shoal_members_held) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} are flapping"
          description: "They keep failing and returning. Lookups return their instances only if too few other instances are usable until they have been stable for a while."
          runbook_url: "docs/alerts.md#shoalmembersflap"
      - alert: ShoalLoopStalls
        expr: increase(shoal_loop_stalls_total[10m]) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The loop of the agent at {{ $labels.instance }} stalled {{ $value | humanize }} times in 10 minutes"
          description: "Its timers ran at least 250 ms late. The host is overloaded, out of memory, or a paused virtual machine."
          runbook_url: "docs/alerts.md#shoalloopstalls"
      - alert: ShoalPropagationSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(shoal_propagation_seconds_bucket[5m]))) > 2.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A change takes {{ $value | humanizeDuration }} to reach agents of {{ $labels.job }}"
          description: "1 % of changes take longer. Rumours wait for bandwidth, or datagrams are lost."
          runbook_url: "docs/alerts.md#shoalpropagationslow"
      - alert: ShoalRumoursShed
        expr: rate(shoal_rumours_shed_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} drops {{ $value | humanize }} rumours a second"
          description: "It receives more changes than it can forward. Anti-entropy delivers the dropped ones later."
          runbook_url: "docs/alerts.md#shoalrumoursshed"
      - alert: ShoalForeignDatagrams
        expr: sum by (instance, job, reason) (rate(shoal_datagrams_dropped_total{reason=~"unknown_key|forged|unsealed|other_cluster"}[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} drops {{ $value | humanize }} datagrams a second: {{ $labels.reason }}"
          description: "An agent with another key or cluster name, or another program, sends datagrams to it."
          runbook_url: "docs/alerts.md#shoalforeigndatagrams"
      - alert: ShoalSendsFail
        expr: rate(shoal_socket_sends_failed_total[5m]) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} fails to send {{ $value | humanize }} datagrams a second"
          description: "There is no route to some members, a firewall on the host rejects the datagrams, or its buffers are full."
          runbook_url: "docs/alerts.md#shoalsendsfail"
      - alert: ShoalStateNotWritten
        expr: increase(shoal_state_writes_failed_total[5m]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} cannot write its state"
          description: "It refuses new registrations until it can write again. The disk is full, read-only or broken."
          runbook_url: "docs/alerts.md#shoalstatenotwritten"
      - alert: ShoalTemplateFailing
        expr: shoal_templates_failing > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} templates of the agent at {{ $labels.instance }} fail"
          description: "Their files are not updated, so programs that read them use outdated data."
          runbook_url: "docs/alerts.md#shoaltemplatefailing"
      - alert: ShoalApiErrors
        expr: sum by (instance, job, endpoint) (rate(shoal_api_failures_total[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} fails to answer {{ $value | humanize }} requests a second for {{ $labels.endpoint }}"
          description: "The requests were valid, but the agent could not process them, for example because it cannot write its state or is shutting down."
          runbook_url: "docs/alerts.md#shoalapierrors"
      - alert: ShoalFilesRunOut
        expr: process_open_fds{job="shoal"} / process_max_fds{job="shoal"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent at {{ $labels.instance }} has {{ $value | humanizePercentage }} of its file descriptors open"
          description: "Without free descriptors, it closes new API connections at once. A client opens a connection for each request, or the limit is too low."
          runbook_url: "docs/alerts.md#shoalfilesrunout"
      - alert: ShoalRotationUnfinished
        expr: max by (job) (shoal_keys) > 1
        for: 1d
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.job }} has used {{ $value }} keys for a day"
          description: "A key rotation was started, but the old key was not removed. It still gives access to the cluster."
          runbook_url: "docs/alerts.md#shoalrotationunfinished"
      - alert: ShoalProbingRestarted
        expr: increase(shoal_watchdog_total[1h]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The agent at {{ $labels.instance }} had to restart probing"
          description: "Its watchdog found that it no longer probed any member. This is a bug in Shoal. Please report it with the log."
          runbook_url: "docs/alerts.md#shoalprobingrestarted"
