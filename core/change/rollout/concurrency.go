package rollout

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// concurrency returns how many of the rollout's hosts may work at the same time. The size of the current wave is not
// such a bound, because automatic retries and other rollouts can fill a small wave up to the batch size.
func (s status) concurrency() int {
	total := 0
	for group, hosts := range s.newBatch(nil).working {
		total += s.WavesIn(group).Size(hosts)
	}

	return max(total, 1)
}

// narrowBatch gives ro the batch size that a new rollout would get from the requested waves and the defaults, if fewer
// hosts then work at the same time. Its hosts may have failed because the batch was too large. The caller stores ro.
func (s status) narrowBatch(r state.Reader, ro *model.RolloutRow, requested model.Waves) {
	fresh := s
	fresh.RolloutRow = &model.RolloutRow{OrgID: ro.OrgID}
	delivery.SetWaves(r, fresh.RolloutRow, model.Waves{Batch: requested.Batch}, true)

	if fresh.concurrency() < s.concurrency() {
		ro.Waves.Batch = fresh.Waves.Batch
		ro.Environments = fresh.Environments
	}
}
