{{- /*
Applies the users and rules of the values. Upgrades do so too: the installation may have failed before that, or may have
allowed anonymous clients. With `recover`, no node runs, and a standby gets its users from the archive.
*/}}
{{- if not (or .Values.recover (include "rookery.standby" .)) }}
{{- $name := include "rookery.name" . }}
{{- $auth := include "rookery.auth" . }}
{{- $api := include "rookery.asAdministrator" . | fromYamlArray }}
{{- $apply := concat (list "chart" "apply-auth" "/etc/rookery/auth.json") $api }}
{{- $volumes := list (dict "name" "config" "configMap" (dict "name" $name) "mountPath" "/etc/rookery") }}
{{- if .Values.auth.users }}
{{- /* Optional, so that a rollback revokes access even if this Secret is gone. */}}
{{- $secret := dict "secretName" .Values.auth.usersSecret "defaultMode" 0440 "optional" true }}
{{- $volumes = append $volumes (dict "name" "users" "secret" $secret "mountPath" "/run/secrets/users") }}
{{- end }}
{{- /* Nodes restart meanwhile, so the API may be unavailable (4) or time out (6). */}}
{{- $pod := dict "root" . "credentials" true "retryOn" "4,6,7" }}
{{- /* One name for all hooks: each replaces a job that is still retrying for the previous revision. */}}
{{- $job := dict "root" . "name" "first-user" "backoffLimit" 2 "inputs" $auth "ttl" 15 }}

{{- if or (fromJson $auth).passwords .Values.auth.rules }}
{{- $commands := list $apply }}
{{- if .Release.IsInstall }}
{{- /* Shorter than Helm's timeout, so that the log says in time what is missing. Upgrades work while a node is down. */}}
{{- $wait := list "cluster" "status" "--wait" (printf "--nodes=%v" .Values.replicas) "--timeout=4m" }}
{{- $commands = prepend $commands (concat $wait $api) }}
{{- end }}
{{- $template := include "rookery.commandPod" (merge (dict "commands" $commands "volumes" $volumes) $pod) }}
{{ include "rookery.hookJob" (merge (dict "hook" "post-install,post-upgrade" "weight" 2 "pod" $template) $job) }}
{{- end }}

{{- if include "rookery.connected" . }}
{{- /*
A rollback runs the stored hooks of the old revision, which cannot know what came later. This ConfigMap tells them: an
upgrade replaces it just before its job, and a rollback only after its job has read it.
*/}}
{{- $applied := printf "%s-applied-auth" $name }}
---
{{ include "rookery.hookConfigMap" (dict "root" . "name" $applied "hook" "post-install,post-upgrade,post-rollback"
    "weight" 1 "data" (dict "auth.json" $auth)) }}
{{- $volumes = append $volumes (dict "name" "applied" "configMap" (dict "name" $applied "optional" true) "mountPath" "/run/applied") }}
{{- $commands := list (append $apply "--revert=/run/applied/auth.json") }}
{{- $template := include "rookery.commandPod" (merge (dict "commands" $commands "volumes" $volumes) $pod) }}
---
{{ include "rookery.hookJob" (merge (dict "hook" "post-rollback" "pod" $template) $job) }}
{{- end }}
{{- end }}
