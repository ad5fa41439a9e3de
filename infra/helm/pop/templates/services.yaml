# The nodes find each other through this service. Nodes that are not ready are included, as they get ready faster with
# peers.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pop.name" . }}-nodes
  labels:
    {{- include "pop.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "pop.selector" . | nindent 4 }}
  ports:
    - {name: peers-tcp, port: 41504, targetPort: peers-tcp, protocol: TCP}
    - {name: peers-quic, port: 41504, targetPort: peers-quic, protocol: UDP}
    - {name: admin, port: 9090, targetPort: admin, protocol: TCP}
{{- if .Values.gateway.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pop.name" . }}
  labels:
    {{- include "pop.labels" . | nindent 4 }}
  {{- with .Values.gateway.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.gateway.service.type }}
  {{- if ne .Values.gateway.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.gateway.service.externalTrafficPolicy | default "Local" }}
  {{- end }}
  {{- with .Values.gateway.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "pop.selector" . | nindent 4 }}
  ports:
    - {name: http, port: {{ .Values.gateway.service.port }}, targetPort: http, protocol: TCP}
    {{- if include "pop.hasTls" . }}
    - {name: https, port: {{ .Values.tls.port | default 443 }}, targetPort: https, protocol: TCP}
    {{- end }}
{{- end }}
