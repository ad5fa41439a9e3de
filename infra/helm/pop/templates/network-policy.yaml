{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "pop.name" . }}
  labels:
    {{- include "pop.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "pop.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {port: peers-tcp, protocol: TCP}
        - {port: peers-quic, protocol: UDP}
      {{- if not .Values.peers.hostPort }}
      from:
        - podSelector:
            matchLabels:
              {{- include "pop.selector" . | nindent 14 }}
      {{- end }}
    {{- if .Values.gateway.enabled }}
    - ports:
        - {port: http, protocol: TCP}
        {{- if (.Values.containerd).nodePort }}
        - {port: registries, protocol: TCP}
        {{- end }}
        {{- if include "pop.hasTls" . }}
        - {port: https, protocol: TCP}
        {{- end }}
      {{- with .Values.networkPolicy.gatewayFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    - ports:
        - {port: admin, protocol: TCP}
      from:
        {{- .Values.networkPolicy.metricsFrom | default (list (dict "namespaceSelector" (dict))) | toYaml | nindent 8 }}
  egress:
    # Other nodes can have any address and port. The rule for addresses does not include pods in all networks.
    - to:
        - namespaceSelector: {}
        - ipBlock:
            cidr: 0.0.0.0/0
            {{- if not .Values.networkPolicy.allowMetadata }}
            # The metadata service of cloud providers, which gives out credentials.
            except: [169.254.169.254/32]
            {{- end }}
        - ipBlock:
            cidr: "::/0"
            {{- if not .Values.networkPolicy.allowMetadata }}
            except: ["fd00:ec2::254/128"]
            {{- end }}
    {{- if not .Values.networkPolicy.allowMetadata }}
    # On GKE with Cloud DNS, the metadata address is also the name server of the pods.
    - to: [{ipBlock: {cidr: 169.254.169.254/32}}]
      ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- end }}
{{- end }}
