"""The settings of this process: the cache of factorizations, and the number of threads."""

from weir._factorization.cache import CacheInfo, cache_info, clear_cache, set_cache_limit
from weir._threads import get_num_threads, set_num_threads

__all__ = ["cache_info", "clear_cache", "set_cache_limit", "CacheInfo", "get_num_threads", "set_num_threads"]
