"""What the scenarios drive Kubernetes, Helm and Rookery with. All of it runs inside `kube run`."""
