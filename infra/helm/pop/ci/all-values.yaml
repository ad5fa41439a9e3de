# Turns everything on, for infra/check.sh.
image: {pullSecrets: [{name: registry}]}
cache: {storageClass: fast}
identity: {existingSecret: pop-seed}
gateway:
  serve: full
  fetch: free
  fetchFor: [192.168.0.0/16]
  proxies: [10.0.0.0/8]
  tokenSecret: pop-tokens
  service: {type: LoadBalancer, ipFamilyPolicy: PreferDualStack, annotations: {example.org/internal: "true"}}
tls: {existingSecret: pop-tls, redirect: true}
ingress:
  enabled: true
  className: public
  hosts: [assets.example, "*.preview.www.example"]
  tls: [{hosts: [assets.example], secretName: assets-tls}]
  annotations: {example.org/e: f}
httpRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways, sectionName: https}]
  hosts: [assets.example, "*.preview.www.example"]
  timeouts: {request: 0s}
  annotations: {example.org/g: h}
zones:
  - {name: assets.example, origin: "https://origin.example"}
  - name: shop.example
    origin: http://shop:3000
    policy: {app: true, protect: 25%, access: [{path: "/admin*", login: true, allow: [192.0.2.0/24]}]}
  - {name: debian, origin: "http://mirror.example/debian/", path: /debian/, share: true}
mirrors:
  - {name: registry.example, kind: oci, origin: "https://registry.example"}
  - {name: models, kind: huggingface, origin: "https://hub.example", path: /hub/}
  - {name: pypi, kind: pypi, origin: "https://index.example", files: "https://files.example"}
  - pytorch
  - {service: huggingface, login: {existingSecret: hub, key: token}}
  - service: github
    login: {existingSecret: registry}
    privateRepositories: [team/app, "tools/*"]
    aliases: [ghcr.example]
    access: [{path: "/*", allow: [192.168.1.0/24]}]
originProxy: {existingSecret: pop-proxy}
containerd: {nodePort: 30500, writeHostsToml: true}
backingStore: {url: "s3://bucket/pop", existingSecret: pop-bucket}
peers:
  hostPort: true
  announce: [/ip6/$(HOST_IP), /dns/$(NODE_NAME).example.org]
  bootstrap: [/dnsaddr/nodes.example.org]
wallet: {chain: "https://filecoin.example/rpc/v1", existingSecret: pop-wallet}
settings: {price: 0.01 FIL/GiB, max_price: 0.01 FIL/GiB, max_spend_per_day: 1 FIL}
serviceAccount: {create: true, annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/pop"}}
extraEnv: [{name: GOOGLE_APPLICATION_CREDENTIALS, value: /etc/pop/google/key.json}]
extraVolumes: [{name: google, secret: {secretName: pop-google}}]
extraVolumeMounts: [{name: google, mountPath: /etc/pop/google, readOnly: true}]
networkPolicy:
  allowMetadata: true
  gatewayFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress}}}, {ipBlock: {cidr: 192.168.0.0/16}}]
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
serviceMonitor: {enabled: true, labels: {release: prometheus}}
podAnnotations: {example.org/a: b}
podLabels: {example.org/c: d}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: cache, operator: Exists}]
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: pop}}}]}}
priorityClassName: cache
