{{- /* Applies the definitions of the release. */}}
{{- $file := include "rookery.definitions" . }}
{{- if and $file (not .Values.recover) (not (include "rookery.standby" .)) }}
{{- $options := .Values.definitions | default dict }}
{{- if not $options.file }}
{{- /* An entry of `streams` sets the retention unconditionally, and removing an entry deletes nothing. */}}
{{- $options = dict "discardMessages" true }}
{{- end }}
{{- $apply := concat (list "apply" "/etc/rookery/definitions.toml") (include "rookery.asAdministrator" . | fromYamlArray) }}
{{- range list "prune" "discardMessages" "updatePasswords" }}
{{- if get $options . }}
{{- $apply = append $apply (printf "--%s" (kebabcase .)) }}
{{- end }}
{{- end }}
{{- $volumes := list (dict "name" "config" "configMap" (dict "name" (include "rookery.name" .)) "mountPath" "/etc/rookery") }}
{{- with $options.secret }}
{{- /* Optional, so that a missing password fails the job with a message instead of leaving its pod pending. */}}
{{- $secret := dict "secretName" . "defaultMode" 0440 "optional" true }}
{{- $volumes = append $volumes (dict "name" "definitions" "secret" $secret "mountPath" "/run/secrets/definitions") }}
{{- end }}
{{- /*
Without `--wait`, the job starts with the rollout. In an upgrade, old nodes may not know the route (3) or an option (1),
and new ones refuse (1) until the last node is upgraded. So retries have to outlast the rollout.
*/}}
{{- $perNode := add (include "rookery.drainDelay" .) .Values.drain.timeoutSeconds .Values.minReadySeconds 60 }}
{{- $retryFor := printf "%vs" (max 240 (mul .Values.replicas $perNode)) }}
{{- $pod := include "rookery.commandPod" (dict "root" . "commands" (list $apply) "volumes" $volumes "credentials" true
    "retryOn" "1,3,4,6,7" "retryFor" $retryFor) }}
{{- /*
An installation runs it before first-user, so that no user can publish or subscribe too early. An upgrade runs it
afterwards, so that it cannot hold up a change of the rules. The job has the same name in every chart version, so that
it replaces one that is still retrying for the previous revision.
*/}}
{{ include "rookery.hookJob" (dict "root" . "name" "streams" "hook" "post-install,post-upgrade,post-rollback"
    "weight" (.Release.IsInstall | ternary 0 3) "backoffLimit" 2 "ttl" 15 "pod" $pod "inputs" $file) }}
{{- end }}
