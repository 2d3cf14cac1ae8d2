-- Reads the state of a session.

return current_state()
