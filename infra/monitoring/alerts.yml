# Alerts for Prometheus. Each description says what to do next. Tests: promtool test rules alerts-test.yml
groups:
  - name: pop
    rules:
      - alert: PopMoneyAtRisk
        expr: pop_at_risk_fil > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} will lose {{ $value }} FIL unless the chain accepts its vouchers soon"
          description: "Check the chain endpoint with `pop doctor`, then run `pop pay list` and `pop pay submit CHANNEL`."
      - alert: PopSalesPaused
        expr: pop_sales_paused > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} sells nothing, because it could not collect the money: {{ $labels.reason }}"
          description: "`pop doctor` names the next step."
      - alert: PopChainStopped
        expr: pop_chain_epoch_age_seconds > 3600
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has seen no new epoch of the chain for {{ $value | humanizeDuration }}"
          description: "Vouchers are lost if clients settle their channels and the node cannot submit them within twelve hours. Check the chain endpoint with `pop doctor`."
      - alert: PopDown
        expr: up{job=~".*pop.*"} == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: "Read its log. After a crash, the next start recovers all committed content and vouchers."
      - alert: PopCertificateInvalid
        expr: pop_certificate_valid == 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no valid certificate for {{ $labels.name }}"
          description: "Clients get a certificate error. `pop certificate list` shows the cause. Add a name that needs no certificate to `acme_exclude`."
      - alert: PopCertificateAtRisk
        expr: pop_certificate_at_risk > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} for {{ $labels.name }} is not being renewed"
          description: "It is still valid. `pop certificate list` shows the time left and the cause."
      - alert: PopOriginFails
        expr: pop_problem{kind="origin"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The origin of {{ $labels.name }} fails for {{ $labels.instance }}"
          description: "Visitors get errors for all that is not cached. `pop doctor` has the cause, and `pop websites NAME` the paths."
      - alert: PopResponsesFail
        expr: pop_problem{kind="responses"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Many responses of {{ $labels.name }} fail at {{ $labels.instance }}"
          description: "`pop doctor` has the cause, and `pop websites NAME` the paths."
      - alert: PopRefusesWork
        expr: pop_problem{kind=~"memory|descriptors|limits|traffic|hang"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses visitors ({{ $labels.kind }})"
          description: "`pop doctor` names the limit, and the setting that raises it."
      - alert: PopCannotSave
        expr: pop_problem{kind=~"disk|records"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot save or read its data ({{ $labels.kind }})"
          description: "Check its disk and its backing store. `pop doctor` has the cause."
      - alert: PopEarlierSettings
        expr: pop_problem{kind="settings"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} runs with earlier settings"
          description: "It could not start with those of its file. `pop doctor` has the error."
      - alert: PopSiteLacksFiles
        expr: pop_problem{kind="site"}
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} lacks the current version of {{ $labels.name }}"
          description: "Deploy it again, start a member that has it, or free the disk. `pop doctor` has the cause."
      - alert: PopStoreFails
        expr: pop_problem{kind="store"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The {{ $labels.name }} store of {{ $labels.instance }} cannot read or write"
          description: "The node is not ready. Check its disk; `pop doctor` has the error."
      - alert: PopWalletKeyLost
        expr: pop_problem{kind="wallet"}
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot use the default key of its wallet"
          description: "It sells nothing and collects no money. `pop doctor` names the file."
      - alert: PopNoGateway
        expr: pop_problem{kind="gateway"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has sites or zones, but no gateway"
          description: "Set `gateway_listen`, and restart the node."
      - alert: PopMemberMissing
        expr: pop_problem{kind="member"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The member {{ $labels.name }} is not connected to {{ $labels.instance }}"
          description: "Check that it runs. `pop cluster` shows when it was last seen, and `pop doctor` what to do if it is gone for good."
      - alert: PopGatewayErrors
        expr: |
          sum by (job, instance) (rate(pop_gateway_requests_total{status="5xx"}[5m]))
            > 0.05 * sum by (job, instance) (rate(pop_gateway_requests_total[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail"
          description: "The access log names the reason of each error. `pop doctor` checks disk, chain and connections."
      - alert: PopGatewaySlow
        expr: |
          histogram_quantile(0.95, sum by (job, instance, le) (rate(pop_gateway_first_byte_seconds_bucket[5m]))) > 5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "5 % of the responses of {{ $labels.instance }} begin after {{ $value | humanizeDuration }}"
          description: "Content that is not stored here has to be found first. Pin it with `pop get`, or add an upstream gateway."
      - alert: PopGatewayRejects
        expr: sum by (job, instance) (rate(pop_gateway_rejected_total{reason!="head"}[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanize }} requests per second because of its limits"
          description: "The label `reason` names the limit. Add nodes, or raise the limit in the settings."
      - alert: PopNoPeers
        expr: pop_peers == 0 unless on (job, instance) pop_needs_peers == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not connected to any other node"
          description: "Run `pop doctor`. Without peers, the node serves only what it stores and what upstream gateways have."
      - alert: PopPinnedContentFillsStore
        expr: pop_store_pinned_bytes > 0.9 * pop_store_capacity_bytes
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Pinned content uses {{ $value | humanize1024 }}B, over 90 % of the capacity of {{ $labels.instance }}"
          description: "New content will soon be refused. Raise `capacity`, or unpin roots with `pop unpin`."
      - alert: PopBackingStoreFails
        expr: pop_backing_store_failing > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot update its backing store"
          description: "New pinned content is only on this node. `pop doctor` shows the reason: the bucket may be full or read-only, or the credentials may have expired."
      - alert: PopPinnedContentNotUploaded
        expr: pop_backing_store_missing_roots > 0
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} pinned roots of {{ $labels.instance }} are not in its backing store"
          description: "They are lost if this node loses its volume. `pop doctor` shows the reason."
      - alert: PopOpenFiles
        expr: pop_open_files > 0.9 * pop_open_files_limit
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of its file descriptors"
          description: "Raise the limit of the service (LimitNOFILE), or lower `max_connections`."
      - alert: PopDropsWork
        expr: sum by (job, instance) (rate(pop_net_dropped_total{what=~"streams|events"}[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is too busy and drops {{ $value | humanize }} streams or events per second"
          description: "Other nodes may not be served. Lower `max_connections`, or give the node more processors."
