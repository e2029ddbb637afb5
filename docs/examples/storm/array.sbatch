#!/bin/bash
# An experiment as a Slurm array of eight parts, on a file system that all nodes see:
#
#   sbatch docs/examples/storm/array.sbatch docs/examples/three-rounds.yaml runs/three-rounds
#   raftdv-lab storm merge --dir=runs/three-rounds runs/three-rounds.part-*   # afterwards
#
# A part that was requeued, or ran out of time, goes on where it ended when it runs again:
# submit the same once more. raftdv has to be in the PATH.
#SBATCH --job-name=storm
#SBATCH --array=1-8
#SBATCH --ntasks=1
#SBATCH --cpus-per-task=2
#SBATCH --mem=1G
#SBATCH --time=01:00:00
#SBATCH --requeue
#SBATCH --open-mode=append
#SBATCH --signal=B:INT@60
set -euo pipefail

spec=${1:?name a specification, and a folder for the results}
dir=${2:?name a folder for the results}

# Instead of this shell, so that it is told when time is about to run out (--signal).
exec raftdv-lab storm "$spec" --shard="auto/$SLURM_ARRAY_TASK_COUNT" \
  --jobs="${SLURM_CPUS_PER_TASK:-1}" --dir="$dir.part-$SLURM_ARRAY_TASK_ID"
