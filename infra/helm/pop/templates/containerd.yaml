{{- if (.Values.containerd).nodePort }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pop.name" . }}-containerd
  labels:
    {{- include "pop.labels" . | nindent 4 }}
spec:
  type: NodePort
  # Outside clients keep their addresses, so gateway.fetchFor applies to them. kube-proxy still sends a host's connections
  # to its own address to the pods of all hosts.
  externalTrafficPolicy: Local
  {{- with .Values.gateway.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "pop.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 80, targetPort: registries, nodePort: {{ .Values.containerd.nodePort }}, protocol: TCP}
{{- if .Values.containerd.writeHostsToml }}
{{- /* The selectors of the nodes must not match these pods. */}}
{{- $labels := dict "app.kubernetes.io/name" (print .Chart.Name "-containerd") "app.kubernetes.io/instance" .Release.Name }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "pop.name" . }}-containerd
  labels:
    {{- include "pop.labels" . | nindent 4 }}
  annotations:
    checkov.io/skip1: CKV_K8S_23=the folder belongs to root
    checkov.io/skip2: CKV_K8S_40=the folder belongs to root
    checkov.io/skip3: CKV_K8S_8=the container only waits for its signal
    checkov.io/skip4: CKV_K8S_9=the container serves no requests
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      automountServiceAccountToken: false
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      securityContext: {runAsUser: 0, seccompProfile: {type: RuntimeDefault}}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: hosts-toml
          image: {{ .Values.containerd.image | default "busybox:1.37" | quote }}
          workingDir: /certs.d
          command:
            - sh
            - -euc
            - |
              {{- .Files.Get "files/write-hosts-toml.sh" | trim | nindent 14 }}
          env:
            - {name: RELEASE, value: "{{ .Release.Namespace }}/{{ .Release.Name }}"}
            - {name: REGISTRIES, value: {{ include "pop.registries" . | trim | quote }}}
            - {name: HOSTS_TOML, value: {{ include "pop.hostsToml" . | quote }}}
            - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          resources: {requests: {cpu: 1m, memory: 8Mi}, limits: {memory: 32Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: config, mountPath: /certs.d}]
      volumes:
        - {name: config, hostPath: {path: {{ include "pop.configPath" . | quote }}, type: DirectoryOrCreate}}
{{- if .Values.networkPolicy.enabled }}
---
# These pods need no network.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "pop.name" . }}-containerd
  labels:
    {{- include "pop.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{ toJson $labels }}
  policyTypes: [Ingress, Egress]
{{- end }}
{{- end }}
{{- end }}
