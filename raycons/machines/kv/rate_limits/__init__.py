"""Rate limits: at most so many permits in any window of time, among all clients."""
