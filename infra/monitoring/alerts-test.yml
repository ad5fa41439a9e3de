# promtool test rules alerts-test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: a healthy node raises no alert
    interval: 1m
    input_series:
      - {series: 'up{job="pop",instance="a"}', values: "1x30"}
      - {series: 'pop_at_risk_fil{job="pop",instance="a"}', values: "0x30"}
      - {series: 'pop_sales_paused{job="pop",instance="a",reason="no_answer"}', values: "1x9 0x20"}
      - {series: 'pop_chain_epoch_age_seconds{job="pop",instance="a"}', values: "3600x30"}
      - {series: 'pop_certificate_valid{job="pop",instance="a",name="a.example"}', values: "0x9 1x20"}
      - {series: 'pop_certificate_at_risk{job="pop",instance="a",name="a.example"}', values: "0x15 1x14"}
      - {series: 'pop_peers{job="pop",instance="a"}', values: "0x5 3x25"}
      - {series: 'pop_peers{job="pop",instance="web"}', values: "0x30"}
      - {series: 'pop_needs_peers{job="pop",instance="web"}', values: "0x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="member",name="us"}', values: "_x25 1x4"}
      - {series: 'pop_gateway_requests_total{job="pop",instance="a",status="2xx"}', values: "0+600x30"}
      - {series: 'pop_gateway_requests_total{job="pop",instance="a",status="5xx"}', values: "0+6x30"}
      - {series: 'pop_gateway_rejected_total{job="pop",instance="a",reason="head"}', values: "0+600x30"}
      - {series: 'pop_store_pinned_bytes{job="pop",instance="a"}', values: "80x30"}
      - {series: 'pop_store_capacity_bytes{job="pop",instance="a"}', values: "100x30"}
      - {series: 'pop_backing_store_failing{job="pop",instance="a"}', values: "1x9 0x20"}
      - {series: 'pop_open_files{job="pop",instance="a"}', values: "80x30"}
      - {series: 'pop_open_files_limit{job="pop",instance="a"}', values: "100x30"}
    alert_rule_test:
      - {eval_time: 30m, alertname: PopDown}
      - {eval_time: 30m, alertname: PopMoneyAtRisk}
      - {eval_time: 30m, alertname: PopSalesPaused}
      - {eval_time: 30m, alertname: PopChainStopped}
      - {eval_time: 30m, alertname: PopCertificateInvalid}
      - {eval_time: 30m, alertname: PopCertificateAtRisk}
      - {eval_time: 30m, alertname: PopNoPeers}
      - {eval_time: 30m, alertname: PopMemberMissing}
      - {eval_time: 30m, alertname: PopGatewayErrors}
      - {eval_time: 30m, alertname: PopGatewayRejects}
      - {eval_time: 30m, alertname: PopPinnedContentFillsStore}
      - {eval_time: 30m, alertname: PopBackingStoreFails}
      - {eval_time: 30m, alertname: PopOpenFiles}
  - name: each problem raises its alert
    interval: 1m
    input_series:
      - {series: 'up{job="pop",instance="a"}', values: "0x30"}
      - {series: 'pop_at_risk_fil{job="pop",instance="a"}', values: "0 0 2.5x30"}
      - {series: 'pop_sales_paused{job="pop",instance="a",reason="no_gas"}', values: "1x30"}
      - {series: 'pop_chain_epoch_age_seconds{job="pop",instance="a"}', values: "3000+60x30"}
      - {series: 'pop_certificate_valid{job="pop",instance="a",name="a.example"}', values: "0x30"}
      - {series: 'pop_certificate_at_risk{job="pop",instance="a",name="b.example"}', values: "1x30"}
      - {series: 'pop_peers{job="pop",instance="a"}', values: "0x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="origin",name="b"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="site",name="b"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="store",name="public"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="wallet"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="responses"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="memory"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="disk"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="settings"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="gateway",name="b"}', values: "1x30"}
      - {series: 'pop_problem{job="pop",instance="a",kind="member",name="b"}', values: "1x30"}
      - {series: 'pop_gateway_requests_total{job="pop",instance="a",status="2xx"}', values: "0+600x30"}
      - {series: 'pop_gateway_requests_total{job="pop",instance="a",status="5xx"}', values: "0+60x30"}
      - {series: 'pop_gateway_first_byte_seconds_bucket{job="pop",instance="a",le="5.0"}', values: "0+60x30"}
      - {series: 'pop_gateway_first_byte_seconds_bucket{job="pop",instance="a",le="15.0"}', values: "0+120x30"}
      - {series: 'pop_gateway_first_byte_seconds_bucket{job="pop",instance="a",le="+Inf"}', values: "0+120x30"}
      - {series: 'pop_gateway_rejected_total{job="pop",instance="a",reason="requests"}', values: "0+120x30"}
      - {series: 'pop_net_dropped_total{job="pop",instance="a",what="streams"}', values: "0+120x30"}
      - {series: 'pop_store_pinned_bytes{job="pop",instance="a"}', values: "95x30"}
      - {series: 'pop_store_capacity_bytes{job="pop",instance="a"}', values: "100x30"}
      - {series: 'pop_backing_store_failing{job="pop",instance="a"}', values: "1x30"}
      - {series: 'pop_open_files{job="pop",instance="a"}', values: "95x30"}
      - {series: 'pop_open_files_limit{job="pop",instance="a"}', values: "100x30"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="PopMoneyAtRisk"}', value: 1}
          - {labels: '{alertname="PopSalesPaused"}', value: 1}
          - {labels: '{alertname="PopChainStopped"}', value: 1}
          - {labels: '{alertname="PopDown"}', value: 1}
          - {labels: '{alertname="PopCertificateInvalid"}', value: 1}
          - {labels: '{alertname="PopCertificateAtRisk"}', value: 1}
          - {labels: '{alertname="PopGatewayErrors"}', value: 1}
          - {labels: '{alertname="PopGatewaySlow"}', value: 1}
          - {labels: '{alertname="PopGatewayRejects"}', value: 1}
          - {labels: '{alertname="PopNoPeers"}', value: 1}
          - {labels: '{alertname="PopOriginFails"}', value: 1}
          - {labels: '{alertname="PopResponsesFail"}', value: 1}
          - {labels: '{alertname="PopRefusesWork"}', value: 1}
          - {labels: '{alertname="PopCannotSave"}', value: 1}
          - {labels: '{alertname="PopEarlierSettings"}', value: 1}
          - {labels: '{alertname="PopSiteLacksFiles"}', value: 1}
          - {labels: '{alertname="PopStoreFails"}', value: 1}
          - {labels: '{alertname="PopWalletKeyLost"}', value: 1}
          - {labels: '{alertname="PopNoGateway"}', value: 1}
          - {labels: '{alertname="PopMemberMissing"}', value: 1}
          - {labels: '{alertname="PopPinnedContentFillsStore"}', value: 1}
          - {labels: '{alertname="PopBackingStoreFails"}', value: 1}
          - {labels: '{alertname="PopOpenFiles"}', value: 1}
          - {labels: '{alertname="PopDropsWork"}', value: 1}
    alert_rule_test:
      - eval_time: 4m
        alertname: PopMoneyAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, job: pop, instance: a}
            exp_annotations:
              summary: "a will lose 2.5 FIL unless the chain accepts its vouchers soon"
              description: "Check the chain endpoint with `pop doctor`, then run `pop pay list` and `pop pay submit CHANNEL`."
