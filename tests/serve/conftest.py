from tests.support.threads import single_thread

__all__ = ["single_thread"]
