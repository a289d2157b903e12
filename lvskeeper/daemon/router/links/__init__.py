"""Links that fail but keep their carrier: heartbeats, probes, and what operators see."""
