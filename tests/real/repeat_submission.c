/* Preloaded into sbatch, this submits its job TIMES times.
 * It needs no header of Slurm, so it works with every release. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>

int slurm_submit_batch_job(void *request, void **answer)
{
    int (*submit)(void *, void **) = dlsym(RTLD_NEXT, "slurm_submit_batch_job");

    for (int left = atoi(getenv("TIMES")); left > 0; left--) {
        if (submit(request, answer)) {
            perror("the submission has failed");
            exit(1);
        }
    }
    return 0;
}
