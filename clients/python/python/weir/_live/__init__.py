"""Live systems: their public interface, and the backend that solves in this process."""
