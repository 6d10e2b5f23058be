{{- /*
Refuses what would fail later, before anything is changed. Messages say what to do. Only a Helm that talks to the
cluster can check what exists there; others check the values.
*/}}
{{- $v := .Values }}
{{- $name := include "rookery.name" . }}
{{- if not (include "rookery.ports" . | fromYamlArray) }}
{{- fail "no client could connect: set listeners.tcp, listeners.ws or tls.enabled" }}
{{- end }}
{{- if and $v.tls.enabled $v.tls.requireClientCertificate (not $v.tls.clientCaSecret) }}
{{- fail "tls.requireClientCertificate needs tls.clientCaSecret, the CA that signs clients' certificates: without it no client would be asked for one" }}
{{- end }}
{{- if not $v.allowPlaintext }}
{{- if ne $v.service.type "ClusterIP" }}
{{- if or $v.listeners.tcp (and $v.listeners.ws (not $v.ingress.enabled)) (not $v.tls.enabled) }}
{{- fail (printf "service.type=%s would accept passwords from outside Kubernetes without TLS. Set tls.enabled=true, listeners.tcp=false and, without an ingress, listeners.ws=false. Or set allowPlaintext=true if the load balancer terminates TLS" $v.service.type) }}
{{- end }}
{{- end }}
{{- range $key, $ingress := dict "ingress" $v.ingress "dashboard.ingress" (dig "ingress" dict ($v.dashboard | default dict)) }}
{{- if and $ingress.enabled $ingress.host (not $ingress.tlsSecret) }}
{{- fail (printf "%s would accept credentials without TLS. Set %s.tlsSecret, or allowPlaintext=true if the controller has its own certificate" $key $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $v.auth.users (not $v.auth.usersSecret) }}
{{- fail "auth.users needs auth.usersSecret, a Secret with their passwords, keyed by username" }}
{{- end }}
{{- if include "rookery.standby" . }}
{{- if not $v.archive.url }}
{{- fail "archive.standby needs archive.url, the archive of the primary cluster" }}
{{- end }}
{{- if ($v.backup | default dict).restore }}
{{- fail "archive.standby cannot be combined with backup.restore: remove one of them" }}
{{- end }}
{{- end }}
{{- range $file, $_ := ($v.backup | default dict).schedules }}
{{- if gt (len (printf "%s-backup-%s" $name $file)) 52 }}
{{- fail (printf "backup.schedules: %s is too long for a CronJob name in this release: use a shorter name" $file) }}
{{- end }}
{{- end }}

{{- /* Pods would wait forever for a key that is missing in a secret, and so would the job that creates the first user. */}}
{{- $hasJob := and $v.auth.user (not $v.auth.allowAnonymous) }}
{{- $own := list "join-secret" "api-token" }}
{{- $api := list "tls.crt" "tls.key" }}
{{- if $hasJob }}
{{- $own = append $own "password" }}
{{- $api = append $api "ca.crt" }}
{{- end }}
{{- $needed := list (list "existingSecret" $v.existingSecret $own) (list "api.tls.existingSecret" $v.api.tls.existingSecret $api) }}
{{- if $v.tls.enabled }}
{{- $needed = append $needed (list "tls.existingSecret" $v.tls.existingSecret (list "tls.crt" "tls.key")) }}
{{- end }}
{{- if $v.auth.users }}
{{- $needed = append $needed (list "auth.usersSecret" $v.auth.usersSecret $v.auth.users) }}
{{- end }}
{{- range $needed }}
{{- $value := first . }}
{{- $secret := index . 1 }}
{{- $found := dict }}
{{- if $secret }}
{{- $found = lookup "v1" "Secret" $.Release.Namespace $secret }}
{{- end }}
{{- if $found }}
{{- range $key := index . 2 }}
{{- if not (hasKey ($found.data | default dict) $key) }}
{{- fail (printf "%s: the secret %s has no key %s: add it" $value $secret $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Kubernetes would refuse it only after nodes were removed. */}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- range dig "spec" "volumeClaimTemplates" list $set }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "rookery.bytes" $size) (include "rookery.bytes" $v.persistence.size) }}
{{- fail (printf "persistence.size cannot be changed by an upgrade: leave it at %s, and set a larger size on the volume claims themselves (data-%s-0 and so on)" $size $name) }}
{{- end }}
{{- end }}

{{- /* A restore founds a new cluster. On existing data it would do nothing. */}}
{{- with ($v.backup | default dict).restore }}
{{- $claim := include "rookery.backupClaim" $ }}
{{- $before := dig "metadata" "annotations" "rookery/restore" "" $set }}
{{- $pending := and $before (not (include "rookery.succeededPod" (dict "root" $ "name" "restore"))) }}
{{- if and (include "rookery.connected" $) (ne . $before) }}
{{- if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim) }}
{{- fail (printf "backup.restore: there is no volume claim %s with backups. Name yours in backup.existingClaim" $claim) }}
{{- end }}
{{- $volumes := list }}
{{- range (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace "").items }}
{{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}
{{- $volumes = append $volumes .metadata.name }}
{{- end }}
{{- end }}
{{- if and $volumes (not $pending) }}
{{- fail (printf "backup.restore is set, but the release has data volumes. To keep their data, remove backup.restore from the values. To discard it and restore the backup, uninstall the release, run `kubectl -n %s delete pvc %s`, and install it with backup.restore" $.Release.Namespace (join " " $volumes)) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* `recover` stops all nodes, and the new cluster must never meet the old one. */}}
{{- $nodes := include "rookery.nodes" . | fromYamlArray }}
{{- $recovered := include "rookery.recovered" . }}
{{- $stopped := eq (dig "spec" "replicas" 1 $set | int) 0 }}
{{- if $v.recover }}
{{- if not (has $v.recover (append $nodes "dry-run")) }}
{{- fail (printf "recover: %s is not a node of this release: set dry-run, or one of %s" $v.recover (join ", " $nodes)) }}
{{- end }}
{{- if and (eq $v.recover (dig "metadata" "annotations" "rookery/recovered" "" $set)) (not $stopped) }}
{{- fail (printf "recover: %s was recovered before, and has run since then. Remove recover from the values. If most volumes are lost again, begin with recover=dry-run" $v.recover) }}
{{- end }}
{{- if and .Release.IsInstall (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s" $v.recover)) }}
{{- fail "recover: there are volumes of an earlier installation, and most may be intact. Install without recover first" }}
{{- end }}
{{- with dig "status" "readyReplicas" 0 $set }}
{{- fail (printf "recover would stop a running cluster: %v of its nodes are ready. Remove recover from the values" .) }}
{{- end }}
{{- else if and $recovered $stopped }}
{{- $job := printf "%s-recover" $recovered }}
{{- with lookup "batch/v1" "Job" .Release.Namespace $job }}
{{- if not (dig "status" "succeeded" 0 .) }}
{{- fail (printf "%s has not been recovered yet: see kubectl -n %s logs job/%s. To abort the recovery, delete that job first" $recovered $.Release.Namespace $job) }}
{{- end }}
{{- $old := list }}
{{- range without $nodes $recovered }}
{{- $claim := printf "data-%s" . }}
{{- $found := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- if and $found (not (dig "metadata" "deletionTimestamp" "" $found)) }}
{{- $old = append $old $claim }}
{{- end }}
{{- end }}
{{- if $old }}
{{- fail (printf "the other volumes belong to the old cluster of %s, which must never run again. Delete them with all their data: kubectl -n %s delete pvc %s --wait=false" $recovered $.Release.Namespace (join " " $old)) }}
{{- end }}
{{- end }}
{{- end }}
