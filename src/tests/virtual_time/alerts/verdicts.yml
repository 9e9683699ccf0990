# When the alerts of a day are wrong. The margins cover the time to detect a failure, and the scrape interval.
groups:
  - name: verdicts
    rules:
      - record: firing
        expr: ALERTS{alertstate="firing"}
      - record: page
        expr: firing{severity="critical"}
      # A last resort has its own alert, and hands over to ShoalServiceDown.
      - record: verdict
        labels: {wrong: missed outage}
        expr: |
          truth_down_seconds - truth_down_seconds offset 105s >= 105
          unless on (service) page{alertname="ShoalServiceDown"}
          unless on (service) max_over_time(page{alertname="ShoalLastResort"}[90s])
      # Callers are sampled every five seconds, so their total is not exact.
      - record: verdict
        labels: {wrong: missed downtime}
        expr: |
          truth_down_seconds offset 1m - min_over_time(truth_down_seconds[10m]) >= 165
          unless on (service) max_over_time(page[10m])
      - record: verdict
        labels: {wrong: missed crash}
        expr: |
          min_over_time(truth_crashed[16m]) == 1 unless on (service) firing{alertname="ShoalServiceDegraded"}
      - record: verdict
        labels: {wrong: degraded without a crash}
        expr: |
          firing{service="cart"} unless on (service) max_over_time(truth_crashed[1m]) == 1
      - record: verdict
        labels: {wrong: missed maintenance}
        expr: |
          min_over_time(truth_drained[2m]) == 1 unless on (service) firing{severity="warning"}
      - record: verdict
        labels: {wrong: missed overdue maintenance}
        expr: |
          min_over_time(truth_drained[31m]) == 1 unless on (service) page
      - record: verdict
        labels: {wrong: missed packet loss}
        expr: |
          min_over_time(truth_lossy[10m]) == 1 unless on (instance) firing{alertname="ShoalHostLosesPackets"}
      - record: verdict
        labels: {wrong: missed one-way loss}
        expr: |
          min_over_time(truth_lossy_one_way[15m]) == 1 unless on (instance) firing{alertname="ShoalHostLosesPackets"}
      - record: verdict
        labels: {wrong: packet loss without a fault}
        expr: |
          firing{alertname="ShoalHostLosesPackets"}
          unless on () max_over_time(truth_lossy[12m]) == 1
          unless on () max_over_time(truth_lossy_one_way[12m]) == 1
      - record: verdict
        labels: {wrong: missed reload}
        expr: |
          min_over_time(truth_misconfigured[6m]) == 1 unless on (instance) firing{alertname="ShoalReloadFailed"}
      - record: verdict
        labels: {wrong: page without an outage}
        expr: |
          page{service!=""}
          unless on (service) truth_down_seconds - min_over_time(truth_down_seconds[90s]) >= 30
          unless on (service) truth_down_seconds - min_over_time(truth_down_seconds[11m]) >= 110
          unless on (service) min_over_time(truth_drained[29m] offset 30s) == 1
      - record: verdict
        labels: {wrong: page without a fault}
        expr: |
          page{service=""} unless on () max_over_time(truth_fault[1m]) == 1
      - record: verdict
        labels: {wrong: wrong host}
        expr: |
          firing{alertname="ShoalHostLosesPackets"} unless on (instance) truth_lossy
      - record: verdict
        labels: {wrong: alert after its cause}
        expr: |
          firing unless on () max_over_time(truth_episode[16m]) == 1
