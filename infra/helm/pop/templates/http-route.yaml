{{- if (.Values.httpRoute).enabled }}
{{- if not (and .Values.httpRoute.parentRefs .Values.httpRoute.hosts) }}
{{- fail "httpRoute.enabled requires httpRoute.parentRefs and httpRoute.hosts: the Gateway, and the names that it sends to the nodes" }}
{{- end }}
{{- /* The Gateway API allows 16 hostnames in a route. */}}
{{- range $index, $hosts := chunk 16 .Values.httpRoute.hosts }}
{{- if $index }}
---
{{- end }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "pop.name" $ }}{{ if $index }}-hosts-{{ add1 $index }}{{ end }}
  labels:
    {{- include "pop.labels" $ | nindent 4 }}
  {{- with $.Values.httpRoute.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs:
    {{- toYaml $.Values.httpRoute.parentRefs | nindent 4 }}
  hostnames:
    {{- toYaml $hosts | nindent 4 }}
  rules:
    - backendRefs:
        - {name: {{ include "pop.name" $ }}, port: {{ $.Values.gateway.service.port }}}
      # The nodes trust this header from a proxy, and some controllers pass on that of the visitor.
      filters:
        - type: RequestHeaderModifier
          requestHeaderModifier: {remove: [X-Forwarded-Host]}
      {{- with $.Values.httpRoute.timeouts }}
      timeouts:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
