{{/*
The users and rules of this revision, as JSON for `rookery chart apply-auth`. `users` and `rules` include what earlier
revisions have left in the cluster, so that a rollback can tell what later ones have added.

With anonymous clients there is no first user: once there are users, what no rule allows is denied.
*/}}
{{- define "rookery.auth" -}}
{{- $auth := .Values.auth }}
{{- $before := dict }}
{{- if not .Release.IsInstall }}
{{- $applied := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-applied-auth" (include "rookery.name" .)) }}
{{- $before = dig "data" "auth.json" "{}" $applied | fromJson }}
{{- end }}
{{- $passwords := dict }}
{{- $own := list }}
{{- with $auth.allowAnonymous | ternary "" $auth.user }}
{{- $_ := set $passwords . "/run/secrets/rookery/password" }}
{{- $own = list (printf "allow user %s any #" (quote .)) }}
{{- end }}
{{- range $auth.users }}
{{- $_ := set $passwords . (printf "/run/secrets/users/%s" .) }}
{{- end }}
{{- $rules := concat ($before.rules | default list) $own | uniq }}
{{- $replacedIn := $before.replacedIn | default 0 | int }}
{{- if $auth.rules }}
{{- $replacedIn = .Release.Revision }}
{{- $rules = concat $own $auth.rules }}
{{- end }}
{{- $users := concat ($before.users | default list) (keys $passwords) | uniq | sortAlpha }}
{{- dict "passwords" $passwords "users" ($users | default list) "rules" ($rules | default list)
    "replaceRules" (not (empty $auth.rules)) "replacedIn" $replacedIn "firstUserRule" (first $own) | toJson }}
{{- end }}
