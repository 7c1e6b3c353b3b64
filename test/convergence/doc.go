// Package convergence tests that fixing the cause of a failure and applying again always works. It plays random
// histories of edits and trouble with the built programs and a Git repository, and then compares each host with a twin
// that has only ever received the last commit.
//
// It also damages a site at random, and checks that Muster refuses the commit, or that git revert undoes it.
package convergence
