package state

// RefuseGrowth sets the result of GrowthRefused. It does not affect which commits are applied.
func (s *Store) RefuseGrowth(why error) { s.growthErr.Store(&why) }

// GrowthRefused returns the error for a write that adds data while a disk is nearly full, or nil.
func GrowthRefused(r Reader) error {
	if why := r.store().growthErr.Load(); why != nil {
		return *why
	}

	return nil
}
