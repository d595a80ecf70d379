skv_room(NAME client EXCEPT "^examples/"
    USES base proto base/rpc)
include(install/install.cmake)
include(python/install.cmake)
