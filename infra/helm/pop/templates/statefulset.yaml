{{- include "pop.checkMirrors" . }}
{{- include "pop.checkOriginProxy" . }}
{{- if and .Values.wallet.chain (not .Values.wallet.existingSecret) }}
{{- fail "wallet.chain requires wallet.existingSecret: wallet keys for Filecoin must be encrypted" }}
{{- end }}
{{- if and .Values.wallet.chain (not .Values.identity.existingSecret) }}
{{- fail (printf "wallet.chain requires identity.existingSecret: a seed that the chart creates can change with each rendering, and the wallets with it. An installed release keeps its keys with identity.existingSecret=%s" (include "pop.seedSecret" .)) }}
{{- end }}
{{- if and .Values.peers.announce (not .Values.peers.hostPort) }}
{{- fail "peers.announce requires peers.hostPort: without it, the ports are not open on the host" }}
{{- end }}
{{- if and (.Values.serviceAccount).annotations (not .Values.serviceAccount.create) }}
{{- fail "serviceAccount.annotations requires serviceAccount.create: the chart does not change an existing account" }}
{{- end }}
{{- if and (or .Values.zones .Values.gateway.tokenSecret) (not .Values.gateway.enabled) }}
{{- fail "zones and gateway.tokenSecret require gateway.enabled: the gateway serves their requests" }}
{{- end }}
{{- if and (or (include "pop.hasTls" .) (include "pop.hasProxy" .)) (not .Values.gateway.enabled) }}
{{- fail "tls, ingress and httpRoute require gateway.enabled: the gateway serves their requests" }}
{{- end }}
{{- if and (include "pop.hasProxy" .) (not .Values.gateway.proxies) }}
{{- fail "ingress and httpRoute require gateway.proxies, the network of the controller: without it, all visitors have the controller's address and the scheme http" }}
{{- end }}
{{- if include "pop.hasTls" . }}
{{- if and .Values.tls.existingSecret .Values.tls.domains }}
{{- fail "tls.existingSecret excludes tls.domains: certificates come from a Secret or from ACME" }}
{{- end }}
{{- if eq (int (.Values.tls.port | default 443)) (int .Values.gateway.service.port) }}
{{- fail "tls.port must differ from gateway.service.port: the service has both" }}
{{- end }}
{{- range $key, $_ := .Values.settings }}
{{- if has (replace "-" "_" $key) (list "domains" "tls_listen" "tls_cert_file" "tls_key_file" "https_redirect") }}
{{- fail (printf "settings.%s conflicts with the values in tls, which replace it" $key) }}
{{- end }}
{{- end }}
{{- else if (.Values.tls).redirect }}
{{- fail "tls.redirect requires tls.existingSecret or tls.domains: behind an Ingress or HTTPRoute, the controller redirects" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "pop.name" . }}
  labels:
    {{- include "pop.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "pop.name" . }}-nodes
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "pop.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "pop.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with include "pop.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      # The variables for services begin with POP_ too, as settings of the node do.
      enableServiceLinks: false
      # The time after the drain is for the last vouchers and the store.
      terminationGracePeriodSeconds: {{ add .Values.shutdownDelaySeconds .Values.drainSeconds 30 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key := list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "pop.selector" $ | nindent 14 }}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: pop
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [pop, start]
          args:
            {{- include "pop.flags" . | nindent 12 }}
          env:
            # A directory in the volume, because the volume itself belongs to root.
            - name: POP_REPO
              value: /data/repo
            {{- if .Values.peers.hostPort }}
            {{- range $name, $field := dict "HOST_IP" "status.hostIP" "NODE_NAME" "spec.nodeName" "POD_NAME" "metadata.name" }}
            - name: {{ $name }}
              valueFrom:
                fieldRef:
                  fieldPath: {{ $field }}
            {{- end }}
            {{- end }}
            {{- if .Values.wallet.existingSecret }}
            - name: POP_WALLET_PASSPHRASE_FILE
              value: /etc/pop/wallet/passphrase
            {{- end }}
            {{- with (.Values.alerts).existingSecret }}
            - name: POP_ALERT_URL
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: url}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with compact (list .Values.backingStore.existingSecret (.Values.originProxy).existingSecret) }}
          envFrom:
            {{- range . }}
            - secretRef:
                name: {{ . }}
            {{- end }}
          {{- end }}
          ports:
            - {name: peers-tcp, containerPort: 41504, protocol: TCP{{ if .Values.peers.hostPort }}, hostPort: 41504{{ end }}}
            - {name: peers-quic, containerPort: 41504, protocol: UDP{{ if .Values.peers.hostPort }}, hostPort: 41504{{ end }}}
            - {name: admin, containerPort: 9090, protocol: TCP}
            {{- if .Values.gateway.enabled }}
            - {name: http, containerPort: 8080, protocol: TCP}
            {{- end }}
            {{- if (.Values.containerd).nodePort }}
            - {name: registries, containerPort: 8081, protocol: TCP}
            {{- end }}
            {{- if include "pop.hasTls" . }}
            - {name: https, containerPort: 8443, protocol: TCP}
            {{- end }}
          # The admin port opens when the store is open. After a crash, that can take minutes for a large cache.
          startupProbe:
            httpGet: {path: /startupz, port: admin}
            periodSeconds: 1
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 3
          lifecycle:
            # Has the same effect as SIGTERM, which follows.
            preStop:
              exec:
                command: [pop, "off", --no-wait]
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: identity, mountPath: /etc/pop/identity, readOnly: true}
            {{- if .Values.wallet.existingSecret }}
            - {name: wallet, mountPath: /etc/pop/wallet, readOnly: true}
            {{- end }}
            {{- if .Values.gateway.tokenSecret }}
            - {name: pop-tokens, mountPath: /etc/pop/tokens, readOnly: true}
            {{- end }}
            {{- if (.Values.tls).existingSecret }}
            - {name: pop-https, mountPath: /etc/pop/https, readOnly: true}
            {{- end }}
            {{- if include "pop.loginSources" . }}
            {{- /* The kubelet does not update a mount with subPath. */}}
            - {name: pop-logins, mountPath: /etc/pop/logins, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: identity
          secret:
            secretName: {{ include "pop.seedSecret" . }}
            defaultMode: 0400
            items:
              - {key: seed, path: seed}
        {{- with .Values.wallet.existingSecret }}
        - name: wallet
          secret:
            secretName: {{ . }}
            defaultMode: 0400
        {{- end }}
        {{- with .Values.gateway.tokenSecret }}
        - name: pop-tokens
          secret:
            secretName: {{ . }}
            defaultMode: 0400
            items:
              - {key: tokens, path: tokens}
        {{- end }}
        {{- with (.Values.tls).existingSecret }}
        - name: pop-https
          secret:
            secretName: {{ quote . }}
            defaultMode: 0400
        {{- end }}
        {{- with include "pop.loginSources" . }}
        - name: pop-logins
          projected:
            defaultMode: 0400
            sources:
              {{- trim . | nindent 14 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.cache.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            # 15 % and 1 GiB for the index, the wallet and files that are being written.
            storage: {{ add (div (add (mul .Values.cache.sizeGiB 115) 99) 100) 1 }}Gi
