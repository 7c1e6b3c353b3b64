// Package plan computes what follows from the description of hosts: the settings that apply, files rendered from
// templates, and the tasks that bring a machine to its described state. It reads through a state.Reader and writes
// nothing, so the same functions plan a change, show a dry run, and explain a value.
package plan
