---
# Source: pop/templates/network-policy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pop
  labels:
    app.kubernetes.io/name: pop
    app.kubernetes.io/instance: pop
    app.kubernetes.io/version: "0.1.2"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: pop
      app.kubernetes.io/instance: pop
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {port: peers-tcp, protocol: TCP}
        - {port: peers-quic, protocol: UDP}
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: pop
              app.kubernetes.io/instance: pop
    - ports:
        - {port: http, protocol: TCP}
    - ports:
        - {port: admin, protocol: TCP}
      from:
        - namespaceSelector: {}
  egress:
    # Other nodes can have any address and port. The rule for addresses does not include pods in all networks.
    - to:
        - namespaceSelector: {}
        - ipBlock:
            cidr: 0.0.0.0/0
            # The metadata service of cloud providers, which gives out credentials.
            except: [169.254.169.254/32]
        - ipBlock:
            cidr: "::/0"
            except: ["fd00:ec2::254/128"]
    # On GKE with Cloud DNS, the metadata address is also the name server of the pods.
    - to: [{ipBlock: {cidr: 169.254.169.254/32}}]
      ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
---
# Source: pop/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pop
  labels:
    app.kubernetes.io/name: pop
    app.kubernetes.io/instance: pop
    app.kubernetes.io/version: "0.1.2"
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: pop
      app.kubernetes.io/instance: pop
---
# Source: pop/templates/services.yaml
# The nodes find each other through this service. Nodes that are not ready are included, as they get ready faster with
# peers.
apiVersion: v1
kind: Service
metadata:
  name: pop-nodes
  labels:
    app.kubernetes.io/name: pop
    app.kubernetes.io/instance: pop
    app.kubernetes.io/version: "0.1.2"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pop
    app.kubernetes.io/instance: pop
  ports:
    - {name: peers-tcp, port: 41504, targetPort: peers-tcp, protocol: TCP}
    - {name: peers-quic, port: 41504, targetPort: peers-quic, protocol: UDP}
    - {name: admin, port: 9090, targetPort: admin, protocol: TCP}
---
# Source: pop/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: pop
  labels:
    app.kubernetes.io/name: pop
    app.kubernetes.io/instance: pop
    app.kubernetes.io/version: "0.1.2"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: pop
    app.kubernetes.io/instance: pop
  ports:
    - {name: http, port: 80, targetPort: http, protocol: TCP}
---
# Source: pop/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pop
  labels:
    app.kubernetes.io/name: pop
    app.kubernetes.io/instance: pop
    app.kubernetes.io/version: "0.1.2"
spec:
  replicas: 3
  serviceName: pop-nodes
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: pop
      app.kubernetes.io/instance: pop
  template:
    metadata:
      labels:
        app.kubernetes.io/name: pop
        app.kubernetes.io/instance: pop
    spec:
      automountServiceAccountToken: false
      # The variables for services begin with POP_ too, as settings of the node do.
      enableServiceLinks: false
      # The time after the drain is for the last vouchers and the store.
      terminationGracePeriodSeconds: 125
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: pop
              app.kubernetes.io/instance: pop
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: pop
              app.kubernetes.io/instance: pop
      containers:
        - name: pop
          image: "pop:0.1.2"
          imagePullPolicy: IfNotPresent
          command: [pop, start]
          args:
            - --capacity=10GiB
            - --identity-seed-file=/etc/pop/identity/seed
            - --bootstrap=/dns/pop-nodes/tcp/41504
            - --upnp=off
            - --admin-listen=[::]:9090
            - --shutdown-delay=5s
            - --drain=90s
            - --gateway-listen=[::]:8080
            - --gateway-serve=trustless
            - --gateway-fetch=off
            - --log-format=json
          env:
            # A directory in the volume, because the volume itself belongs to root.
            - name: POP_REPO
              value: /data/repo
          ports:
            - {name: peers-tcp, containerPort: 41504, protocol: TCP}
            - {name: peers-quic, containerPort: 41504, protocol: UDP}
            - {name: admin, containerPort: 9090, protocol: TCP}
            - {name: http, containerPort: 8080, protocol: TCP}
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
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: identity, mountPath: /etc/pop/identity, readOnly: true}
      volumes:
        - name: identity
          secret:
            secretName: pop-identity
            defaultMode: 0400
            items:
              - {key: seed, path: seed}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            # 15 % and 1 GiB for the index, the wallet and files that are being written.
            storage: 13Gi
