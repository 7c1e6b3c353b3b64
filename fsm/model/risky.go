package model

// Risky marks a change that the agent undoes unless the machine still works after it.
type Risky struct{}
