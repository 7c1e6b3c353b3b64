package hub

// Connected reports whether the user is logged in.
func (h *Hub) Connected(user string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.users[user]) > 0
}
