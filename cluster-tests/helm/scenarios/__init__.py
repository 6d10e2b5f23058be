"""Tests of the chart on Kubernetes, one module each. run.py runs them."""
