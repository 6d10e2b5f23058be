# Users, rules and streams from a definitions file.
auth:
  user: ""
definitions:
  prune: true
  secret: mqtt-users
  file: |
    [streams.chat]
    filters = ["chat/#"]

    [acl]
    rules = ["allow user alice any chat/#"]

    [users.alice]
    password_file = "/run/secrets/definitions/alice"
