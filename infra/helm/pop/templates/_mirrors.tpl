{{/* The path of a mirror. Without one, its name is the host that selects it, or the name of a registry. */}}
{{- define "pop.mirrorPath" -}}
{{- if .path }}{{ trimSuffix "/" .path }}/{{ else if not (or (eq .kind "oci") (contains "." .name)) }}/{{ .name }}/{{ end -}}
{{- end -}}

{{/* The mirrored registries, each after a space. Images have the port of their registry in their names. */}}
{{- define "pop.registries" -}}
{{- range .Values.mirrors -}}
{{- $host := (urlParse .origin).host -}}
{{- if eq .kind "oci" }} {{ ternary $host .name (hasPrefix (print .name ":") $host) }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "pop.configPath" -}}
{{- .Values.containerd.configPath | default "/etc/containerd/certs.d" -}}
{{- end -}}

{{/* Without `server`, the registry remains the fallback. */}}
{{- define "pop.hostsToml" -}}
[host."http://$HOST_IP:{{ .Values.containerd.nodePort }}"]
  capabilities = ["pull", "resolve"]
  dial_timeout = "1s"
{{- end -}}

{{- define "pop.checkMirrors" -}}
{{- if and .Values.mirrors (not .Values.gateway.enabled) }}
{{- fail "mirrors require gateway.enabled: the gateway serves their requests" }}
{{- end }}
{{- if and .Values.mirrors (include "pop.mayHideClients" .) (not .Values.gateway.fetchFor) }}
{{- fail "mirrors require gateway.fetchFor with a load balancer, ingress, httpRoute or externalTrafficPolicy=Cluster: its default then includes no host and no pod. Name their networks, without addresses that internet clients can get; see \"Mirrors\" in the README of the chart" }}
{{- end }}
{{- range .Values.mirrors }}
{{- if and (eq .kind "oci") .path }}
{{- fail (printf "the mirror %s cannot have a path: the kind oci serves /v2/" .name) }}
{{- else if and (ne .kind "pypi") .files }}
{{- fail (printf "the mirror %s cannot have files: only the kind pypi has a host for files" .name) }}
{{- end }}
{{- end }}
{{- if contains ":" ((.Values.containerd).configPath | default "") }}
{{- fail "containerd.configPath must be exactly one folder, and so must config_path on the hosts: with a list, containerd 2.1 and later can ignore all mirrors" }}
{{- end }}
{{- if (.Values.containerd).nodePort }}
{{- if not (include "pop.registries" .) }}
{{- fail "containerd.nodePort requires a mirror of the kind oci" }}
{{- end }}
{{- with .Values.networkPolicy }}
{{- if and .enabled .gatewayFrom (not (contains "\"ipBlock\":" (toJson .gatewayFrom))) }}
{{- fail "containerd.nodePort requires an ipBlock for the hosts in networkPolicy.gatewayFrom: selectors match only pods" }}
{{- end }}
{{- end }}
{{- else if (.Values.containerd).writeHostsToml }}
{{- fail "containerd.writeHostsToml requires containerd.nodePort: the file names that port" }}
{{- end }}
{{- end -}}
