package heap

import "syscall"

// discard returns the physical memory of a block of zeros. The runtime writes a new block if a part of it was in use before.
func discard(block []byte) {
	_ = syscall.Madvise(block, syscall.MADV_DONTNEED) // after an error the block only takes memory
}
