{{- /*
Fewer nodes: removes the surplus ones from the cluster while they still run. If that would cost the quorum, the job
fails, and with it the upgrade, before any pod is deleted. Nodes that were already removed stay out, and the next
attempt skips them.
*/}}
{{- $name := include "rookery.name" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $running := dig "spec" "replicas" 0 $set | int }}
{{- $now := $running }}
{{- /* `kubectl scale` stops pods, but they remain members. A recovered cluster has only one. */}}
{{- if or $running (not (include "rookery.recovered" .)) }}
{{- $now = max $running (dig "metadata" "annotations" "rookery/replicas" 0 $set | int) | int }}
{{- end }}
{{- $wanted := int .Values.replicas }}
{{- if and (gt $now $wanted) (not .Values.recover) }}
{{- /* The chart cannot tell whether a standby has been promoted, and so has members to remove. */}}
{{- if include "rookery.standby" . }}
{{- fail "replicas: a standby cannot be scaled down. If it has been promoted, unset archive.standby first; otherwise reinstall it" }}
{{- end }}
{{- if not $running }}
{{- fail (printf "replicas: the release is stopped, so no node can be decommissioned. Start it with replicas=%v first, then scale down" $now) }}
{{- end }}
{{- $pace := list (printf "--rate=%v" (int .Values.drain.rate)) (printf "--timeout=%vs" .Values.drain.timeoutSeconds) }}
{{- $options := concat (list "--yes" "--ignore-not-found") $pace
    (include "rookery.asAdministrator" . | fromYamlArray) }}
{{- $steps := list }}
{{- range $ordinal := untilStep (sub $now 1 | int) (sub $wanted 1 | int) -1 }}
{{- $steps = append $steps (concat (list "node" "decommission" (printf "%s-%v" $name $ordinal)) $options) }}
{{- end }}
{{- /* A node that was just removed stays in the Service for a few seconds, and answers that it is unavailable (4). */}}
{{- $pod := include "rookery.commandPod" (dict "root" . "commands" $steps "credentials" true "retryOn" "4,7" "retryFor" "2m") }}
{{ include "rookery.hookJob" (dict "root" . "name" "decommission" "hook" "pre-upgrade" "backoffLimit" 1 "pod" $pod) }}
{{- end }}
