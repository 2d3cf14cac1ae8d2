// A child works if it is forked while another thread initializes the dense kernel, which then holds a lock.
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <pthread.h>
#include <semaphore.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"
#include "mesh.h"

enum { TIMEOUT_SECONDS = 20, LISTINGS = 2000 };

static weir_matrix matrix;
static sem_t is_initializing, is_forking;

// The kernel lists the processors under its lock. This waits there for the fork, and then takes long.
DIR* opendir(const char* path) {
  DIR* (*original)(const char*);
  *(void**)&original = dlsym(RTLD_NEXT, "opendir");

  if (!strcmp(path, "/sys/devices/system/cpu")) {
    sem_post(&is_initializing);
    sem_wait(&is_forking);
    for (int k = 0; k < LISTINGS; k++) closedir(original("/"));
  }
  return original(path);
}

static void announce_fork(void) { sem_post(&is_forking); }

static void* factorize(void* unused) {
  weir_factor* factor;
  OK(weir_cholesky(&matrix, NULL, &factor));
  weir_factor_free(factor);
  return unused;
}

int main(void) {
  alarm(2 * TIMEOUT_SECONDS);
  matrix = mesh(14, 6);
  CHECK(!sem_init(&is_initializing, 0, 0) && !sem_init(&is_forking, 0, 0));

  pthread_t other;
  CHECK(!pthread_create(&other, NULL, factorize, NULL));
  sem_wait(&is_initializing);

  // The handler that is registered last runs first.
  CHECK(!pthread_atfork(announce_fork, NULL, NULL));
  const pid_t child = fork();
  if (child == 0) {
    alarm(TIMEOUT_SECONDS);
    factorize(NULL);
    _exit(0);
  }

  int status;
  CHECK(waitpid(child, &status, 0) == child && status == 0);
  CHECK(!pthread_join(other, NULL));
}
